//! A table contains all objects of one kind, ordered by ID. Cloning a table is cheap, so a snapshot is a clone.

use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;
use model::object::{ObjectKind, ObjectMeta};

use super::Tables;

/// An object that the store can contain. `kinds` implements this trait for each kind.
pub trait Object: Clone + Send + Sync + 'static {
    type Id: Copy + Ord + std::fmt::Display + Send + Sync + 'static;
    const KIND: ObjectKind;

    fn id(&self) -> Self::Id;
    fn meta(&self) -> &ObjectMeta;
    fn meta_mut(&mut self) -> &mut ObjectMeta;
    fn table(tables: &Tables) -> &ObjectTable<Self>;
    fn table_mut(tables: &mut Tables) -> &mut ObjectTable<Self>;
}

/// Objects of one kind, ordered by ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectTable<T: Object> {
    objects: OrdMap<T::Id, Arc<T>>,
}

impl<T: Object> Default for ObjectTable<T> {
    fn default() -> Self {
        Self { objects: OrdMap::new() }
    }
}

impl<T: Object> ObjectTable<T> {
    pub fn get(&self, id: T::Id) -> Option<&Arc<T>> {
        self.objects.get(&id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.objects.values()
    }

    /// Returns the objects with an ID in the range `ids`, in order.
    pub fn range(&self, ids: RangeInclusive<T::Id>) -> impl Iterator<Item = &Arc<T>> {
        self.objects.range(ids).map(|(_, object)| object)
    }

    pub fn len(&self) -> usize {
        self.objects.len()
    }

    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Inserts or replaces an object, or removes it if `after` is `None`. Returns the previous object.
    pub(crate) fn set(&mut self, id: T::Id, after: Option<Arc<T>>) -> Option<Arc<T>> {
        match after {
            Some(after) => self.objects.insert(id, after),
            None => self.objects.remove(&id),
        }
    }
}

//! Queries nodes for the data that they really have.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use model::object::data_stamp::{DataFault, FoundData};
use model::object::{LocalData, NodeId, VolumeCopy};
use store::Tables;
use volume_io::inspect_data;

use crate::host::ClusterControl;
use crate::http::error::ApiError;

/// What the ready nodes with a current copy of some data have found.
pub(super) struct NodeFindings(BTreeMap<NodeId, FoundData>);

impl NodeFindings {
    pub async fn of(
        control: &dyn ClusterControl,
        tables: &Tables,
        data: &LocalData,
    ) -> Result<Self, ApiError> {
        // Skip copies of named data without a recorded identity, because there is nothing to compare their stamp with.
        let is_checkable = |copy: &VolumeCopy| copy.expected.identity.is_some() || copy.data.is_anonymous();
        let copies = tables.copies_of(data).filter(|copy| !copy.is_outdated && is_checkable(copy));
        let ready = copies.filter(|copy| tables.is_ready(copy.node));
        let queries =
            ready.map(async |copy| Ok::<_, ApiError>((copy.node, inspect(control, copy, false).await?)));
        Ok(Self(try_join_all(queries.collect::<Vec<_>>()).await?.into_iter().collect()))
    }

    pub fn fault(&self, copy: &VolumeCopy) -> Option<DataFault> {
        match *self.0.get(&copy.node)? {
            FoundData::Missing => Some(DataFault::Missing),
            found => copy.expected.check(found).err(),
        }
    }

    /// Returns `true` if no task can start with the copy.
    pub fn is_lost(&self, tables: &Tables, copy: &VolumeCopy) -> bool {
        !tables.is_ready(copy.node) || self.fault(copy).is_some()
    }
}

/// Queries the node of a copy for the data on its disk. With `adopts`, content without a stamp gets a new identity.
pub(super) async fn inspect(
    control: &dyn ClusterControl,
    copy: &VolumeCopy,
    adopts: bool,
) -> Result<FoundData, ApiError> {
    let failed = |reason| ApiError::conflict(format!("cannot check the {}: {reason}", copy.data));
    if !copy.data.is_anonymous() {
        return inspect_data(control, copy.node, copy.data.clone(), adopts).await.map_err(failed);
    }
    for name in copy.anonymous.values() {
        let volume = LocalData::Volume(name.clone());
        if inspect_data(control, copy.node, volume, false).await.map_err(failed)? != FoundData::Missing {
            return Ok(FoundData::Unverifiable);
        }
    }
    Ok(FoundData::Missing)
}

//! Enums whose variants users and the API see as words, with a single list of words for parsing and formatting. Also
//! finds the word that a user probably meant.

/// Error for input that names no variant of the expected enum, for example an invalid node role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{word}' is not a valid {what}: use {allowed}")]
pub struct UnknownWord {
    pub what: &'static str,
    pub word: String,
    pub allowed: &'static str,
}

/// Returns the known word that is most similar to `word`, and the edit distance between the two words.
pub fn closest_word<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<(usize, &'a str)> {
    let word: String = word.chars().take(64).collect(); // the duration of the comparison depends on the length
    known.into_iter().map(|known| (strsim::levenshtein(known, &word), known)).min()
}

/// Returns the known name that the user could have meant with the unknown name `name`: a name with at most two typing
/// errors, or a longer name that contains `name`, such as `shop_password` for `password`.
pub fn similar_name<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let known: Vec<&str> = known.into_iter().collect();
    let closest = closest_word(name, known.iter().copied());
    let mistyped = closest.filter(|(distance, _)| *distance <= 2 && distance * 2 < name.len());
    let is_longer = |known: &&str| name.len() > 2 && known.contains(name);
    mistyped.map(|(_, known)| known).or_else(|| known.into_iter().find(is_longer))
}

macro_rules! words {
    ($type:ident, $what:literal, $allowed:literal, $($variant:ident = $word:literal),+ $(,)?) => {
        impl $type {
            pub const ALL: [Self; [$($word),+].len()] = [$(Self::$variant),+];
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(match self { $(Self::$variant => $word),+ })
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::object::UnknownWord;

            fn from_str(word: &str) -> Result<Self, Self::Err> {
                match word {
                    $($word => Ok(Self::$variant),)+
                    _ => Err($crate::object::UnknownWord {
                        what: $what,
                        word: word.chars().take(64).collect(),
                        allowed: $allowed,
                    }),
                }
            }
        }
    };
}

pub(crate) use words;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_have_few_typing_errors_or_a_prefix() {
        #[rustfmt::skip]
        let cases = [ // unknown name, suggestion
            ("db-pasword",  Some("db-password")),
            ("db_passwrd",  Some("db-password")),
            ("tls-key",     Some("shop_tls-key")),
            ("token",       None),
            ("a",           None),
            ("",            None),
        ];
        for (name, expected) in cases {
            assert_eq!(similar_name(name, ["db-password", "shop_tls-key", "b"]), expected, "{name}");
        }
    }
}

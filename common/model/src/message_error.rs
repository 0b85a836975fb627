//! Defines errors that only carry a message for users.
//!
//! Such a type names the action that has failed. If a caller acts on the kind of a failure, write an enum instead.

/// Defines an error type that contains a message. The errors after `from` convert to it with `?`, and its message then
/// contains all their causes.
#[macro_export]
macro_rules! message_error {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident $(from $($cause:ty),+)?;) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        $visibility struct $name(pub String);

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str(&self.0)
            }
        }

        impl std::error::Error for $name {}

        impl From<String> for $name {
            fn from(message: String) -> Self {
                Self(message)
            }
        }

        impl From<&str> for $name {
            fn from(message: &str) -> Self {
                Self(message.to_owned())
            }
        }

        impl From<$name> for String {
            fn from(error: $name) -> Self {
                error.0
            }
        }

        $($(impl From<$cause> for $name {
            fn from(cause: $cause) -> Self {
                Self($crate::error_chain::Report(&cause).to_string())
            }
        })+)?
    };
}

#[cfg(test)]
mod tests {
    use std::num::ParseIntError;

    #[derive(Debug, thiserror::Error)]
    #[error("invalid port")]
    struct PortError(#[source] ParseIntError);

    message_error! {
        struct ListenError from PortError;
    }

    #[test]
    fn message_contains_all_causes() {
        let error = ListenError::from(PortError("x".parse::<u16>().unwrap_err()));
        assert_eq!(error.to_string(), "invalid port: invalid digit found in string");
    }
}

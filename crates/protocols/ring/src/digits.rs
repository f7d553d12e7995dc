//! Pure. Formats and parses 128-bit numbers as 32 hexadecimal digits, in text and JSON.

/// The text is not 32 hexadecimal digits. The field names the expected value, such as "a point".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} must be 32 hexadecimal digits")]
pub struct InvalidDigits(pub &'static str);

impl InvalidDigits {
    /// Parses `text` as a 128-bit number.
    ///
    /// # Errors
    /// Returns `self` unless `text` is exactly 32 hexadecimal digits.
    pub fn check(self, text: &str) -> Result<u128, Self> {
        let is_number = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u128::from_str_radix(text, 16).ok().filter(|_| is_number).ok_or(self)
    }
}

/// Implements `Display`, `Debug`, `FromStr` and the serde traits for `u128` newtypes, using 32
/// hexadecimal digits. The first argument names the value in error messages.
#[macro_export]
macro_rules! hexadecimal {
    ($what:literal, $($name:ident),+) => {$(
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{self}")
            }
        }

        impl std::str::FromStr for $name {
            type Err = $crate::InvalidDigits;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $crate::InvalidDigits($what).check(text).map(Self)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = String::deserialize(from)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    )+};
}

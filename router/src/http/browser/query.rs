//! Pure. Parses query strings. Axum's extractor would corrupt names that are not UTF-8.

use std::collections::BTreeMap;

use resp::redis::DATABASES;

use super::data::MAX_NAME_BYTES;
use super::error::BrowseError;
use crate::http::kv::percent_decode;

/// The decoded parameters of a request.
pub(super) struct Query(BTreeMap<String, Vec<u8>>);

impl Query {
    /// Accepts each of the `known` parameters at most once.
    pub(super) fn parse(query: Option<&str>, known: &[&str]) -> Result<Self, BrowseError> {
        let mut parameters = BTreeMap::new();
        for parameter in query.unwrap_or_default().split('&').filter(|it| !it.is_empty()) {
            let (name, text) = parameter.split_once('=').unwrap_or((parameter, ""));
            if !known.contains(&name) || parameters.contains_key(name) {
                let detail = format!("the parameters are {}; give each once", known.join(", "));
                return Err(BrowseError::Query(detail));
            }
            let value = percent_decode(text.replace('+', " ").as_bytes());
            let value = value.filter(|it| it.len() <= MAX_NAME_BYTES).ok_or_else(|| {
                invalid(name, &format!("at most {MAX_NAME_BYTES} bytes, percent-encoded"))
            })?;
            parameters.insert(name.to_owned(), value);
        }
        Ok(Self(parameters))
    }

    pub(super) fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(Vec::as_slice)
    }

    /// Parses a parameter unless it is missing or empty. The error says that it must be `expected`.
    pub(super) fn get<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, BrowseError> {
        let value = self.bytes(name).filter(|it| !it.is_empty());
        value.map(|it| parse(it).ok_or_else(|| invalid(name, expected))).transpose()
    }

    pub(super) fn key(&self) -> Result<&[u8], BrowseError> {
        self.bytes("key").ok_or_else(|| invalid("key", "the name of a key"))
    }

    /// The selected database, which is never a reserved one.
    pub(super) fn database(&self) -> Result<u8, BrowseError> {
        let database = self.get("database", &format!("a number below {DATABASES}"), |text| {
            str::from_utf8(text).ok()?.parse::<u8>().ok().filter(|it| *it < DATABASES)
        })?;
        Ok(database.unwrap_or(0))
    }
}

fn invalid(name: &str, expected: &str) -> BrowseError {
    BrowseError::Query(format!("the parameter {name} must be {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_known_unique_and_limited() {
        let parse = |text: &str| Query::parse(Some(text), &["key"]);
        assert_eq!(parse("key=a+%2B=%ff&").unwrap().bytes("key"), Some(&b"a +=\xff"[..]));
        let longest = format!("key={}", "%00".repeat(MAX_NAME_BYTES));
        assert!(parse(&longest).is_ok());
        for text in ["other=1", "key=a&key=b", "key=%f", &format!("{longest}x")] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}

//! Pure. Evaluates If-Match and If-None-Match (RFC 9110, section 13). A value's ETag is its version
//! in quotes.

use axum::http::HeaderMap;

/// The preconditions of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    matches: Option<Tags>,
    none_matches: Option<Tags>,
}

/// The entity tags listed in one header.
#[derive(Debug, PartialEq, Eq)]
enum Tags {
    /// `*`, which matches any existing value.
    Any,
    List(Vec<Tag>),
}

#[derive(Debug, PartialEq, Eq)]
struct Tag {
    is_weak: bool,
    text: String,
}

/// A precondition that a shard can check atomically with a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Guard {
    Nothing,
    Absent,
    Version(String),
}

impl Conditions {
    /// Parses both headers. The error is a message for the client.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, String> {
        Ok(Self {
            matches: Tags::of(headers, "If-Match")?,
            none_matches: Tags::of(headers, "If-None-Match")?,
        })
    }

    /// Returns the guard that is equivalent to these conditions, if there is one.
    pub(super) fn guard(&self) -> Option<Guard> {
        match (&self.matches, &self.none_matches) {
            (None, None) => Some(Guard::Nothing),
            (None, Some(Tags::Any)) => Some(Guard::Absent),
            (Some(Tags::List(tags)), None) => match &tags[..] {
                [tag] => tag.version().map(Guard::Version),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether If-Match holds for the current version, using strong comparison.
    pub(super) fn match_holds(&self, version: Option<&str>) -> bool {
        self.matches.as_ref().is_none_or(|tags| tags.contains(version, false))
    }

    /// Whether If-None-Match holds for the current version, using weak comparison.
    pub(super) fn none_match_holds(&self, version: Option<&str>) -> bool {
        !self.none_matches.as_ref().is_some_and(|tags| tags.contains(version, true))
    }
}

impl Tags {
    fn of(headers: &HeaderMap, name: &str) -> Result<Option<Self>, String> {
        let mut tags = Vec::new();
        for value in headers.get_all(name) {
            let text = value.to_str().unwrap_or_default().trim();
            if text == "*" {
                return Ok(Some(Self::Any));
            }
            read_tags(text, &mut tags).ok_or_else(|| {
                format!("{name} must be * or a list of ETags (versions in double quotes)")
            })?;
        }
        Ok((!tags.is_empty()).then_some(Self::List(tags)))
    }

    fn contains(&self, version: Option<&str>, allow_weak: bool) -> bool {
        let Some(version) = version else { return false };
        match self {
            Self::Any => true,
            Self::List(tags) => {
                tags.iter().any(|tag| tag.text == version && (allow_weak || !tag.is_weak))
            }
        }
    }
}

impl Tag {
    /// Returns the version in this tag, or `None` if the tag is weak or not a valid version.
    fn version(&self) -> Option<String> {
        let version = self.text.parse::<u64>().ok().filter(|_| !self.is_weak);
        version.filter(|version| version.to_string() == self.text).map(|_| self.text.clone())
    }
}

/// Parses a comma-separated list into `tags`. Returns `None` if it is malformed.
fn read_tags(mut text: &str, tags: &mut Vec<Tag>) -> Option<()> {
    loop {
        let (is_weak, quoted) = match text.strip_prefix("W/") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        let (tag, rest) = quoted.strip_prefix('"')?.split_once('"')?;
        tags.push(Tag { is_weak, text: tag.to_owned() });
        text = rest.trim_start();
        if text.is_empty() {
            return Some(());
        }
        text = text.strip_prefix(',')?.trim_start();
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, HeaderValue};

    use super::*;

    fn conditions(lines: &[&str]) -> Result<Conditions, String> {
        let mut headers = HeaderMap::new();
        for line in lines {
            let (name, value) = line.split_once(": ").expect("a header");
            let name = HeaderName::from_bytes(name.as_bytes()).expect("a name");
            headers.append(name, HeaderValue::from_str(value).expect("a value"));
        }
        Conditions::of(&headers)
    }

    #[test]
    fn simple_conditions_become_guards() {
        let version = Guard::Version("12".into());
        for (lines, guard) in [
            (&[][..], Some(Guard::Nothing)),
            (&["if-none-match: *"], Some(Guard::Absent)),
            (&["if-match: \"12\""], Some(version)),
            (&["if-match: *"], None),
            (&["if-match: W/\"12\""], None),
            (&["if-match: \"012\""], None),
            (&["if-match: \"x\""], None),
            (&["if-match: \"12\", \"13\""], None),
            (&["if-match: \"12\"", "if-match: \"13\""], None),
            (&["if-none-match: \"12\""], None),
            (&["if-match: \"12\"", "if-none-match: *"], None),
        ] {
            assert_eq!(conditions(lines).expect("conditions").guard(), guard, "{lines:?}");
        }
    }

    #[test]
    fn conditions_follow_the_rfc() {
        // Results are (If-Match, If-None-Match), first for version 12 and then for a missing key.
        for (line, present, absent) in [
            ("if-match: *", (true, true), (false, true)),
            ("if-match: \"12\"", (true, true), (false, true)),
            ("if-match: W/\"12\"", (false, true), (false, true)),
            ("if-match: \"1,2\", \"12\"", (true, true), (false, true)),
            ("if-match: \"13\"", (false, true), (false, true)),
            ("if-none-match: *", (true, false), (true, true)),
            ("if-none-match: \"12\"", (true, false), (true, true)),
            ("if-none-match: W/\"12\"", (true, false), (true, true)),
            ("if-none-match: \"13\"", (true, true), (true, true)),
        ] {
            let conditions = conditions(&[line]).expect("conditions");
            let hold =
                |version| (conditions.match_holds(version), conditions.none_match_holds(version));
            assert_eq!((hold(Some("12")), hold(None)), (present, absent), "{line}");
        }
    }

    #[test]
    fn malformed_etags_are_rejected() {
        for value in ["12", "\"12", "\"12\" \"13\"", "\"12\",", "x\"12\"", "", "*, \"12\""] {
            assert!(conditions(&[&format!("if-match: {value}")]).is_err(), "{value}");
        }
    }
}

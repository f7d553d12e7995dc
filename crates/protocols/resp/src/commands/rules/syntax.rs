//! Pure. Parses and prints ACL rules, in the syntax of Redis 6.2 to 8 and of Valkey.

use std::fmt;

use ring::DatabaseSet;

use super::{CommandRule, Pattern, Rules, Selection};
use crate::commands::missing::is_known_to_redis;
use crate::commands::{COMMANDS, Category, Id, KeyPermission, Kind, lookup};

/// The maximum size of one user's rules, in bytes. They accompany each call of a script.
pub const MAX_RULES_BYTES: usize = 32 << 10;
/// An error shows only a name that is at most this long.
const MAX_SHOWN_BYTES: usize = 40;

/// Why a rule is invalid. It never quotes a word that may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The word is no rule at all.
    #[error("Syntax error; expected a rule such as on, >password, ~key:*, &channel or +@read")]
    Syntax,
    /// The rule names nothing that exists. Holds the rule, if it looks like one.
    #[error("Unknown command or category name in ACL{}", shown(.0.as_deref()))]
    UnknownName(Option<String>),
    /// The rule is a selector.
    #[error(
        "ringkv does not support selectors, the rules in parentheses; give their permissions to \
         the user, or to a second one"
    )]
    Selector,
    /// The pattern follows `~*` or `&*`.
    #[error(
        "Adding a pattern after the * pattern is not valid and does not have any effect. Try \
         'resetkeys' or 'resetchannels' to start with an empty list of patterns"
    )]
    PatternAfterAll,
    /// The rule forbids a first argument, as in `-select|1`.
    #[error("Only a subcommand can be forbidden; forbid the command, and allow first arguments")]
    ForbiddenArgument,
    /// The list of databases is invalid.
    #[error("db= takes databases from 0 to 15, separated by commas")]
    Databases,
    /// The rules exceed [`MAX_RULES_BYTES`].
    #[error("a user's rules are limited to {MAX_RULES_BYTES} bytes; use fewer, wider patterns")]
    TooLong,
}

fn shown(rule: Option<&str>) -> String {
    rule.map(|rule| format!(": {rule}")).unwrap_or_default()
}

/// Applies rules one after the other.
#[derive(Clone, Debug, Default)]
pub struct RulesBuilder {
    rules: Rules,
    /// Bounds the work, because each rule is compared with the earlier ones.
    n_applied_bytes: usize,
}

impl RulesBuilder {
    /// Applies one rule for commands, keys, channels or databases.
    ///
    /// # Errors
    /// Fails if `rule` is anything else.
    pub fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        self.n_applied_bytes += rule.len() + 1;
        if self.n_applied_bytes > 2 * MAX_RULES_BYTES {
            return Err(RuleError::TooLong);
        } else if rule.starts_with('(') {
            return Err(RuleError::Selector);
        } else if rule.contains(|it: char| it.is_whitespace() || it.is_control()) {
            return Err(RuleError::Syntax);
        }
        let rules = &mut self.rules;
        let lower = rule.to_ascii_lowercase();
        match lower.as_str() {
            "allkeys" | "~*" => rules.keys = vec![(KeyPermission::RW, Pattern::new("*"))],
            "resetkeys" => rules.keys.clear(),
            "allchannels" | "&*" => rules.channels = vec![Pattern::new("*")],
            "resetchannels" => rules.channels.clear(),
            "allcommands" | "+@all" => {
                rules.commands = vec![CommandRule { allows: true, selection: Selection::All }];
            }
            "nocommands" | "-@all" => rules.commands.clear(),
            "alldbs" => rules.databases = None,
            "resetdbs" => rules.databases = Some(DatabaseSet::EMPTY),
            // Payloads are always checked, and there are no selectors.
            "sanitize-payload" | "skip-sanitize-payload" | "clearselectors" => {}
            _ if let Some(list) = lower.strip_prefix("db=") => {
                let databases = DatabaseSet::parse(list.as_bytes()).filter(|it| !it.is_empty());
                rules.databases = Some(databases.ok_or(RuleError::Databases)?);
            }
            _ if let Some(name) = lower.strip_prefix(['+', '-']) => {
                let allows = rule.starts_with('+');
                let selection = select(name, allows).map_err(|it| it.quoting(rule))?;
                rules.commands.retain(|earlier| !selection.replaces(&earlier.selection));
                rules.commands.push(CommandRule { allows, selection });
            }
            _ if let Some(pattern) = rule.strip_prefix('&') => rules.add_channels(pattern)?,
            _ => {
                let (flags, pattern) = rule.split_once('~').ok_or(RuleError::Syntax)?;
                rules.add_keys(parse_permission(flags).ok_or(RuleError::Syntax)?, pattern)?;
            }
        }
        Ok(())
    }

    /// Returns the rules.
    ///
    /// # Errors
    /// Fails if they are too long.
    pub fn finish(self) -> Result<Rules, RuleError> {
        let is_too_long = self.rules.to_string().len() > MAX_RULES_BYTES;
        if is_too_long { Err(RuleError::TooLong) } else { Ok(self.rules.index()) }
    }
}

impl RuleError {
    /// Names the rule, unless it may be a password that starts with a sign.
    fn quoting(self, rule: &str) -> Self {
        let is_name = |byte: u8| byte.is_ascii_lowercase() || b"+-@._|".contains(&byte);
        match self {
            Self::UnknownName(_) if rule.len() <= MAX_SHOWN_BYTES && rule.bytes().all(is_name) => {
                Self::UnknownName(Some(rule.to_owned()))
            }
            error => error,
        }
    }
}

/// Parses what precedes the `~` of a key pattern.
fn parse_permission(flags: &str) -> Option<KeyPermission> {
    match flags.to_ascii_uppercase().as_str() {
        "" | "%RW" | "%WR" => Some(KeyPermission::RW),
        "%R" => Some(KeyPermission::R),
        "%W" => Some(KeyPermission::W),
        _ => None,
    }
}

/// Parses the lower-case name that follows a sign. A misspelled one must fail, because a rule that
/// was meant to forbid something would otherwise allow it.
fn select(name: &str, allows: bool) -> Result<Selection, RuleError> {
    let (command, argument) = name.split_once('|').map_or((name, None), |(a, b)| (a, Some(b)));
    let spec = lookup(command.as_bytes()).filter(|spec| spec.kind != Kind::Internal);
    match (spec, argument) {
        _ if let Some(category) =
            name.strip_prefix('@').and_then(|it| Category::named(it.as_bytes())) =>
        {
            Ok(Selection::Category(category))
        }
        (Some(spec), None) => Ok(Selection::Command(spec.id)),
        (Some(spec), Some(word)) if spec.subcommands().any(|it| it.subcommand == Some(word)) => {
            Ok(Selection::Argument(spec.id, word.to_owned()))
        }
        (Some(spec), Some(word)) if !spec.is_container() => match word {
            _ if word.is_empty() || word.contains('|') => Err(RuleError::Syntax),
            _ if allows => Ok(Selection::Argument(spec.id, word.to_owned())),
            _ => Err(RuleError::ForbiddenArgument),
        },
        _ if is_known_to_redis(command, argument) => Ok(Selection::Missing(name.to_owned())),
        _ => Err(RuleError::UnknownName(None)),
    }
}

impl Selection {
    /// Whether a rule with this selection leaves the `earlier` one without an effect.
    fn replaces(&self, earlier: &Self) -> bool {
        self == earlier
            || matches!((self, earlier), (Self::Command(id), Self::Argument(of, _)) if id == of)
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |id: &Id| COMMANDS.get(*id as usize).map_or("", |spec| spec.name);
        match self {
            Self::All => f.write_str("@all"),
            Self::Category(category) => f.write_str(category.as_str()),
            Self::Command(id) => f.write_str(name(id)),
            Self::Argument(id, word) => write!(f, "{}|{word}", name(id)),
            Self::Missing(name) => f.write_str(name),
        }
    }
}

impl Rules {
    /// Parses rules that are separated by white space.
    ///
    /// # Errors
    /// Fails at the first invalid rule.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let mut builder = RulesBuilder::default();
        text.split_whitespace().try_for_each(|rule| builder.apply(rule))?;
        builder.finish()
    }

    /// Starts to change these rules.
    pub fn to_builder(&self) -> RulesBuilder {
        RulesBuilder { rules: self.clone(), n_applied_bytes: 0 }
    }

    fn add_keys(&mut self, permission: KeyPermission, text: &str) -> Result<(), RuleError> {
        if self.has_all_keys(KeyPermission::RW) {
            return Err(RuleError::PatternAfterAll);
        }
        match self.keys.iter_mut().find(|(_, pattern)| pattern.text == text) {
            Some((granted, _)) => *granted = granted.union(permission),
            None => self.keys.push((permission, Pattern::new(text))),
        }
        if self.has_all_keys(KeyPermission::RW) {
            self.keys.retain(|(_, pattern)| pattern.matches_all());
        }
        Ok(())
    }

    fn add_channels(&mut self, text: &str) -> Result<(), RuleError> {
        if self.has_all_channels() {
            return Err(RuleError::PatternAfterAll);
        }
        if self.channels.iter().all(|pattern| pattern.text != text) {
            self.channels.push(Pattern::new(text));
        }
        Ok(())
    }

    /// The rules for commands, as in `+@all -@dangerous`.
    pub fn describe_commands(&self) -> String {
        let has_all = self.commands.first().is_some_and(|it| it.selection == Selection::All);
        let sign = |rule: &CommandRule| if rule.allows { '+' } else { '-' };
        let rules = self.commands.iter().map(|rule| format!("{}{}", sign(rule), rule.selection));
        Vec::from_iter((!has_all).then(|| "-@all".to_owned()).into_iter().chain(rules)).join(" ")
    }

    /// The rules for keys, as in `~shop:* %R~catalog:*`.
    pub fn describe_keys(&self) -> String {
        let rules = self.keys.iter().map(|(permission, Pattern { text, .. })| match permission {
            KeyPermission::RW => format!("~{text}"),
            _ => format!("%{permission:?}~{text}"),
        });
        Vec::from_iter(rules).join(" ")
    }

    /// The rules for channels, as in `&shop.*`.
    pub fn describe_channels(&self) -> String {
        Vec::from_iter(self.channels.iter().map(|it| format!("&{}", it.text))).join(" ")
    }

    /// The rule for databases, which is empty if there is none.
    pub fn describe_databases(&self) -> String {
        match self.databases {
            None => String::new(),
            Some(DatabaseSet::EMPTY) => "resetdbs".to_owned(),
            Some(own) => format!("db={own}"),
        }
    }
}

/// As in ACL LIST. [`Rules::parse`] is the inverse.
impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reset = if self.has_all_channels() { "" } else { "resetchannels" };
        let parts = [
            self.describe_keys(),
            reset.to_owned(),
            self.describe_channels(),
            self.describe_databases(),
            self.describe_commands(),
        ];
        f.write_str(&Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(" "))
    }
}

//! Pure. Parses and prints ACL rules, in the syntax of Redis 6.2 to 8 and of Valkey.

use std::fmt;

use ring::DatabaseSet;

use super::Rules;
use super::selector::{CommandRule, Pattern, Selection, Selector};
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
    /// A selector does not end.
    #[error("Unmatched parenthesis in acl selector; end its last rule with )")]
    Unmatched,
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
    #[error("db= takes the numbers of databases, separated by commas")]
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
    root: Selector,
    selectors: Vec<Selector>,
    /// The selector whose closing parenthesis has not come yet.
    open: Option<Selector>,
    /// Bounds the work, because each rule is compared with the earlier ones.
    n_applied_bytes: usize,
}

impl RulesBuilder {
    /// Applies one rule for commands, keys, channels or databases. A selector may come whole, or in
    /// several parts.
    ///
    /// # Errors
    /// Fails if `rule` is anything else.
    pub fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        self.n_applied_bytes += rule.len() + 1;
        if self.n_applied_bytes > 2 * MAX_RULES_BYTES {
            return Err(RuleError::TooLong);
        }
        let is = |keyword: &str| rule.eq_ignore_ascii_case(keyword);
        if let Some(open) = self.open.take() {
            self.continue_selector(open, rule)
        } else if let Some(rest) = rule.strip_prefix('(') {
            self.continue_selector(Selector::default(), rest)
        } else if is("clearselectors") {
            self.selectors.clear();
            Ok(())
        } else if is("sanitize-payload") || is("skip-sanitize-payload") {
            // Payloads are always checked.
            Ok(())
        } else {
            self.root.apply(rule)
        }
    }

    fn continue_selector(&mut self, mut selector: Selector, part: &str) -> Result<(), RuleError> {
        let last = part.strip_suffix(')');
        let applied = selector.apply_enclosed(last.unwrap_or(part));
        match last {
            Some(_) => self.selectors.push(selector),
            None => self.open = Some(selector),
        }
        applied
    }

    /// Whether the next rule belongs to a selector.
    pub const fn is_in_selector(&self) -> bool {
        self.open.is_some()
    }

    /// Adds the selectors of other rules.
    pub fn add_selectors(&mut self, other: &Rules) {
        self.selectors.extend_from_slice(other.selectors());
    }

    /// Returns the rules.
    ///
    /// # Errors
    /// Fails if they are too long, or a selector does not end.
    pub fn finish(self) -> Result<Rules, RuleError> {
        if self.is_in_selector() {
            Err(RuleError::Unmatched)
        } else if describe(&self.root, &self.selectors).len() > MAX_RULES_BYTES {
            Err(RuleError::TooLong)
        } else {
            Ok(Rules::new(self.root, self.selectors))
        }
    }

    /// Like [`Self::finish`], but the root becomes the first selector. That is what a role of
    /// Valkey adds to its users.
    ///
    /// # Errors
    /// As for [`Self::finish`].
    pub fn finish_as_selectors(mut self) -> Result<Rules, RuleError> {
        let mut first = Selector::default();
        first.apply_enclosed(&std::mem::take(&mut self.root).to_string())?;
        self.selectors.insert(0, first);
        self.finish()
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

/// Parses a list such as `1,2`. Valkey may have more databases than ringkv, which grant nothing.
fn parse_databases(list: &str) -> Option<DatabaseSet> {
    let numbers = list.split_terminator(',').map(|number| number.parse().ok());
    let numbers = numbers.collect::<Option<Vec<u32>>>().filter(|it| !it.is_empty())?;
    Some((0..DatabaseSet::CAPACITY).filter(|it| numbers.contains(&u32::from(*it))).collect())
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
        _ if is_known_to_redis(name) => Ok(Selection::Missing(name.to_owned())),
        _ => Err(RuleError::UnknownName(None)),
    }
}

impl Selection {
    /// Whether a rule with this selection leaves the `earlier` one without an effect.
    fn replaces(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Command(id), Self::Argument(of, _)) => id == of,
            (_, Self::Missing(name)) if let Some((command, _)) = name.split_once('|') => {
                self == earlier || self.to_string() == command
            }
            _ => self == earlier,
        }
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
        let (root, selectors) = (self.root().clone(), self.selectors().to_vec());
        RulesBuilder { root, selectors, ..RulesBuilder::default() }
    }
}

impl Selector {
    fn apply(&mut self, rule: &str) -> Result<(), RuleError> {
        if rule.contains(|it: char| it.is_whitespace() || it.is_control()) {
            return Err(RuleError::Syntax);
        }
        let lower = rule.to_ascii_lowercase();
        match lower.as_str() {
            "allkeys" | "~*" => self.keys = vec![(KeyPermission::RW, Pattern::new("*"))],
            "resetkeys" => self.keys.clear(),
            "allchannels" | "&*" => self.channels = vec![Pattern::new("*")],
            "resetchannels" => self.channels.clear(),
            "allcommands" | "+@all" => {
                self.commands = vec![CommandRule { allows: true, selection: Selection::All }];
            }
            "nocommands" | "-@all" => self.commands.clear(),
            "alldbs" => self.databases = None,
            "resetdbs" => self.databases = Some(DatabaseSet::EMPTY),
            _ if let Some(list) = lower.strip_prefix("db=") => {
                self.databases = Some(parse_databases(list).ok_or(RuleError::Databases)?);
            }
            _ if let Some(name) = lower.strip_prefix(['+', '-']) => {
                let allows = rule.starts_with('+');
                let selection = select(name, allows).map_err(|it| it.quoting(rule))?;
                self.commands.retain(|earlier| !selection.replaces(&earlier.selection));
                self.commands.push(CommandRule { allows, selection });
            }
            _ if let Some(pattern) = rule.strip_prefix('&') => self.add_channels(pattern)?,
            _ => {
                let (flags, pattern) = rule.split_once('~').ok_or(RuleError::Syntax)?;
                self.add_keys(parse_permission(flags).ok_or(RuleError::Syntax)?, pattern)?;
            }
        }
        Ok(())
    }

    /// Applies rules that will be printed in parentheses, where none may end with one.
    fn apply_enclosed(&mut self, rules: &str) -> Result<(), RuleError> {
        rules.split_ascii_whitespace().try_for_each(|rule| match rule.strip_suffix(')') {
            None => self.apply(rule),
            Some(start) if start.starts_with(['~', '%', '&']) && !start.contains(['[', '\\']) => {
                self.apply(&format!("{start}[)]"))
            }
            Some(_) => Err(RuleError::Syntax),
        })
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
        f.write_str(&describe(self.root(), self.selectors()))
    }
}

fn describe(root: &Selector, selectors: &[Selector]) -> String {
    let enclosed = selectors.iter().map(|selector| format!("({selector})"));
    Vec::from_iter([root.to_string()].into_iter().chain(enclosed)).join(" ")
}

/// Without parentheses.
impl fmt::Display for Selector {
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

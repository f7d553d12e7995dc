//! Pure. Keyspace notifications: the setting `notify-keyspace-events`, and an event's messages.

use std::fmt;
use std::ops::BitOr;

use bytes::Bytes;

use super::{Audience, Message, parse_integer};
use crate::Command;

/// The name of the setting.
pub const NOTIFY_KEYSPACE_EVENTS: &str = "notify-keyspace-events";

const INVALID_CLASS: &str = "ERR CONFIG SET failed (possibly related to argument \
    'notify-keyspace-events') - Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";

/// A set of the flags in `notify-keyspace-events`. The bits are stored, and sent between processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventClasses(pub u16);

impl EventClasses {
    /// Commands that apply to all types, such as DEL and EXPIRE.
    pub const GENERIC: Self = Self(1);
    /// String commands.
    pub const STRING: Self = Self(1 << 1);
    /// List commands.
    pub const LIST: Self = Self(1 << 2);
    /// Set commands.
    pub const SET: Self = Self(1 << 3);
    /// Hash commands.
    pub const HASH: Self = Self(1 << 4);
    /// Sorted set commands.
    pub const SORTED_SET: Self = Self(1 << 5);
    /// Keys that expire.
    pub const EXPIRED: Self = Self(1 << 6);
    /// Keys that are evicted.
    pub const EVICTED: Self = Self(1 << 7);
    /// Stream commands.
    pub const STREAM: Self = Self(1 << 8);
    /// JSON commands, which Redis implements in a module.
    pub const MODULE: Self = Self(1 << 9);
    /// Keys that are created.
    pub const NEW: Self = Self(1 << 10);
    /// Reads of missing keys.
    pub const KEY_MISS: Self = Self(1 << 13);
    /// The channels `__keyspace@<db>__:<key>`.
    const KEYSPACE: Self = Self(1 << 11);
    /// The channels `__keyevent@<db>__:<event>`.
    const KEYEVENT: Self = Self(1 << 12);
    /// What the letter `A` stands for.
    const ALL: Self = Self((1 << 10) - 1);
    /// The letter of each bit, in the order in which Redis prints them.
    const LETTERS: &str = "g$lshzxetdnKEm";

    /// Parses the value of `notify-keyspace-events`.
    ///
    /// # Errors
    /// Returns the text of the error reply if a letter is unknown.
    pub fn parse(letters: &[u8]) -> Result<Self, &'static str> {
        letters.iter().try_fold(Self::default(), |classes, letter| {
            let bit = Self::LETTERS.bytes().position(|known| known == *letter);
            let class = bit.map(|bit| Self(1 << bit)).or((*letter == b'A').then_some(Self::ALL));
            Ok(classes | class.ok_or(INVALID_CLASS)?)
        })
    }

    /// Whether any event can be published, which takes a kind of channel and a class of events.
    #[inline]
    pub const fn is_active(self) -> bool {
        let channels = Self::KEYSPACE.0 | Self::KEYEVENT.0;
        self.0 & channels != 0 && self.0 & !channels != 0
    }

    /// Whether the events of `class` are published.
    pub const fn publishes(self, class: Self) -> bool {
        self.is_active() && self.contains(class)
    }

    /// These classes except `other`.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

impl BitOr for EventClasses {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        if self.contains(Self::ALL) {
            f.write_str("A")?;
            rest = self.without(Self::ALL);
        }
        let letters = Self::LETTERS.chars().enumerate();
        let mut letters = letters.filter(|(bit, _)| rest.contains(Self(1 << bit)));
        letters.try_for_each(|(_, letter)| write!(f, "{letter}"))
    }
}

/// Something that has happened to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    /// The one class that must be enabled.
    pub class: EventClasses,
    /// The name of the event, such as `expired`.
    pub name: Bytes,
    /// The key's database.
    pub database: u8,
    /// The key.
    pub key: Bytes,
}

impl KeyEvent {
    const COMMAND: &str = "RINGKV.NOTIFY";

    /// The messages that announce the event under this setting.
    pub fn messages(&self, setting: EventClasses) -> impl Iterator<Item = Message> {
        let channels = [
            (EventClasses::KEYSPACE, "keyspace", &self.key, &self.name),
            (EventClasses::KEYEVENT, "keyevent", &self.name, &self.key),
        ];
        let enabled = channels.into_iter().filter(move |it| setting.contains(it.0 | self.class));
        enabled.map(|(_, kind, suffix, payload)| {
            let mut channel = format!("__{kind}@{}__:", self.database).into_bytes();
            channel.extend_from_slice(suffix);
            let audience = Audience::Database(self.database);
            Message {
                audience,
                is_sharded: false,
                channel: channel.into(),
                payload: payload.clone(),
            }
        })
    }

    /// The event's approximate memory, in bytes.
    pub fn n_bytes(&self) -> usize {
        size_of::<Self>() + self.key.len()
    }

    /// Encodes the event as one of the messages of a transaction across shards.
    pub fn to_command(&self) -> Command {
        let class = self.class.0.to_string();
        let database = self.database.to_string();
        let name = Self::COMMAND.as_bytes();
        Command::new(&[name, class.as_bytes(), &self.name, database.as_bytes(), &self.key])
    }

    /// Decodes the result of [`Self::to_command`]. Returns `None` for any other command.
    pub fn from_command(command: &Command) -> Option<Self> {
        let number = |position| parse_integer(command.arg(position)?);
        let event = || {
            Some(Self {
                class: EventClasses(number(1)?.try_into().ok()?),
                name: command.arg_bytes(2)?,
                database: number(3)?.try_into().ok()?,
                key: command.arg_bytes(4)?,
            })
        };
        command.name_is(Self::COMMAND).then(event)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(letters: &str) -> EventClasses {
        EventClasses::parse(letters.as_bytes()).unwrap()
    }

    #[test]
    fn a_setting_is_printed_as_redis_prints_it() {
        for (given, printed) in
            [("", ""), ("KA", "AK"), ("EA", "AE"), ("gKE", "gKE"), ("$lshzxeKE", "$lshzxeKE")]
        {
            assert_eq!(setting(given).to_string(), printed);
        }
        assert_eq!(setting("mnEg$lshzxetd").to_string(), "AnEm");
        assert_eq!(EventClasses::parse(b"Ex "), Err(INVALID_CLASS));
    }

    #[test]
    fn an_event_needs_its_class_and_a_kind_of_channel() {
        let class = EventClasses::EXPIRED;
        let event = KeyEvent { class, name: "expired".into(), database: 3, key: "k".into() };
        let messages = |letters| {
            let messages = event.messages(setting(letters));
            Vec::from_iter(messages.map(|message| [message.channel, message.payload]))
        };
        let both = [["__keyspace@3__:k", "expired"], ["__keyevent@3__:expired", "k"]];
        assert_eq!(messages("KEA"), both);
        assert_eq!(messages("Ex"), both[1..]);
        assert!(messages("x").is_empty() && messages("KEg").is_empty());
        assert!(!setting("KE").is_active() && !setting("A").is_active());
        assert_eq!(KeyEvent::from_command(&event.to_command()), Some(event));
    }
}

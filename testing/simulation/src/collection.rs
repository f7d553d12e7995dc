//! Pure. Models a value of any type as a sequence of unique elements. Generates the commands that
//! change it, and predicts what a read returns.

/// A command with its arguments.
pub(crate) type Words = Vec<String>;

pub(crate) fn words(line: &str) -> Words {
    line.split_whitespace().map(str::to_owned).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    String,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
}

impl Type {
    pub(crate) const ALL: [Self; 6] =
        [Self::String, Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream];
}

/// A key and the IDs of its elements, in ascending order.
#[derive(Clone, Debug)]
pub(crate) struct Collection {
    pub(crate) key: String,
    pub(crate) kind: Type,
    pub(crate) ids: Vec<u64>,
}

impl Collection {
    /// Adds at least one element. The IDs must exceed all earlier ones.
    pub(crate) fn add(&mut self, ids: &[u64]) -> Vec<Words> {
        self.ids.extend(ids);
        let items = ids.iter().flat_map(|id| self.items(*id));
        match self.kind {
            Type::String => vec![self.command("APPEND", [items.collect::<String>()])],
            Type::Hash => vec![self.command("HSET", items)],
            Type::List => vec![self.command("RPUSH", items)],
            Type::Set => vec![self.command("SADD", items)],
            // ZADD takes each score before its member.
            Type::SortedSet => vec![self.command("ZADD", items.rev())],
            Type::Stream => ids.iter().map(|id| self.command("XADD", self.items(*id))).collect(),
        }
    }

    /// Removes the oldest `count` elements, which must be at least one, or deletes the key if that
    /// leaves none.
    pub(crate) fn remove(&mut self, count: usize) -> Words {
        let removed: Words = self.ids.drain(..count.min(self.ids.len())).map(element).collect();
        match self.kind {
            _ if self.ids.is_empty() => self.command("DEL", Words::new()),
            Type::String => self.command("SET", self.contents()),
            Type::Hash => self.command("HDEL", removed),
            Type::List => self.command("LPOP", [count]),
            Type::Set => self.command("SREM", removed),
            Type::SortedSet => self.command("ZREMRANGEBYRANK", [0, count - 1]),
            Type::Stream => self.command("XTRIM", ["MAXLEN", &self.ids.len().to_string()]),
        }
    }

    /// The command that reads the whole value.
    pub(crate) fn read(&self) -> Words {
        match self.kind {
            Type::String => self.command("GET", Words::new()),
            Type::Hash => self.command("HGETALL", Words::new()),
            Type::List => self.command("LRANGE", [0, -1]),
            Type::Set => self.command("SMEMBERS", Words::new()),
            Type::SortedSet => self.command("ZRANGE", ["0", "-1", "WITHSCORES"]),
            Type::Stream => self.command("XRANGE", ["-", "+"]),
        }
    }

    /// Whether these are the strings that the reply to [`Self::read`] should have.
    pub(crate) fn matches(&self, strings: &[String]) -> bool {
        let expected = self.contents();
        match self.kind {
            Type::Hash => sorted_chunks(strings, 2) == sorted_chunks(&expected, 2),
            Type::Set => sorted_chunks(strings, 1) == sorted_chunks(&expected, 1),
            _ => strings == expected,
        }
    }

    fn contents(&self) -> Words {
        let items = self.ids.iter().flat_map(|id| self.items(*id));
        match self.kind {
            Type::String if !self.ids.is_empty() => vec![items.collect()],
            _ => items.collect(),
        }
    }

    /// The strings that a read returns for one element.
    fn items(&self, id: u64) -> Words {
        match self.kind {
            Type::String | Type::List | Type::Set => vec![element(id)],
            // A hash gets pages much later than the other types.
            Type::Hash => vec![element(id), element(id).repeat(2)],
            Type::SortedSet => vec![element(id), id.to_string()],
            Type::Stream => vec![format!("{id}-0"), "field".to_owned(), element(id)],
        }
    }

    fn command(&self, name: &str, arguments: impl IntoIterator<Item: ToString>) -> Words {
        let arguments = arguments.into_iter().map(|argument| argument.to_string());
        [name.to_owned(), self.key.clone()].into_iter().chain(arguments).collect()
    }
}

fn sorted_chunks(strings: &[String], size: usize) -> Vec<&[String]> {
    let mut chunks: Vec<_> = strings.chunks(size).collect();
    chunks.sort_unstable();
    chunks
}

/// The element with this ID. A few are longer than a page.
pub(crate) fn element(id: u64) -> String {
    let n_bytes = if id.is_multiple_of(50) { 1_500 } else { id as usize % 7 * 30 };
    format!("{id}:{}", "x".repeat(n_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hashes_and_sets_may_change_their_order_and_none_may_lose_an_element() {
        for kind in Type::ALL {
            let with = |ids: &[u64]| Collection { key: String::new(), kind, ids: ids.to_vec() };
            let matches = |ids| with(&[1, 2]).matches(&with(ids).contents());
            assert!(matches(&[1, 2]) && !matches(&[1]) && !matches(&[1, 2, 2]), "{kind:?}");
            assert_eq!(matches(&[2, 1]), matches!(kind, Type::Hash | Type::Set));
        }
    }
}

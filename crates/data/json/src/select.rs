//! Pure. Finds the values that a path selects, in the order in which RedisJSON does.

use std::cmp::Ordering;

use crate::budget::Budget;
use crate::compare::{are_same, order};
use crate::error::Error;
use crate::path::{Comparison, Filter, Path, Selector, Step, Term};
use crate::pattern::Pattern;
use crate::value::{Type, Value, clamp_index};

/// The work of visiting a value, apart from scanning it, in bytes.
const VISIT_BYTES: usize = 16;

/// Returns the values that `path` selects in a normalized document. They may repeat, and may
/// contain each other.
///
/// # Errors
/// Fails if the matches or the work exceed the budget.
pub fn select<'a>(
    document: &'a [u8],
    path: &Path,
    budget: &mut dyn Budget,
) -> Result<Vec<Value<'a>>, Error> {
    follow_from_root(document, &path.steps, budget)
}

/// Like [`select`], for a part of a path.
pub(crate) fn follow_from_root<'a>(
    document: &'a [u8],
    steps: &[Step],
    budget: &mut dyn Budget,
) -> Result<Vec<Value<'a>>, Error> {
    let root = Value::root(document);
    Search { root, n_held: 0, budget }.follow(root, steps)
}

struct Search<'a, 'b> {
    root: Value<'a>,
    /// The matches in all lists, including those of enclosing filters.
    n_held: usize,
    budget: &'b mut dyn Budget,
}

impl<'a> Search<'a, '_> {
    fn follow(&mut self, start: Value<'a>, steps: &[Step]) -> Result<Vec<Value<'a>>, Error> {
        let n_held_outside = self.n_held;
        let mut current = vec![start];
        for step in steps {
            let mut found = Vec::new();
            for value in current {
                self.step(value, step, &mut found)?;
            }
            self.n_held = n_held_outside + found.len();
            current = found;
            if current.is_empty() {
                break;
            }
        }
        self.n_held = n_held_outside;
        Ok(current)
    }

    fn keep(&mut self, value: Value<'a>, found: &mut Vec<Value<'a>>) -> Result<(), Error> {
        let limit = self.budget.max_matches();
        // A step holds its input and its output.
        if found.len() >= limit || self.n_held / 2 >= limit {
            return Err(Error::TooManyMatches(limit));
        }
        self.n_held += 1;
        found.push(value);
        Ok(())
    }

    fn visit(&mut self, value: Value<'_>) -> Result<(), Error> {
        Ok(self.budget.spend(VISIT_BYTES + value.text.len())?)
    }

    fn step(
        &mut self,
        start: Value<'a>,
        step: &Step,
        found: &mut Vec<Value<'a>>,
    ) -> Result<(), Error> {
        self.apply(start, &step.selector, found)?;
        if !step.is_recursive {
            return Ok(());
        }
        // Filters can nest descents, whose depths would add up on the stack.
        let mut open = vec![start.children()];
        while let Some(children) = open.last_mut() {
            let Some(child) = children.next() else {
                open.pop();
                continue;
            };
            self.apply(child, &step.selector, found)?;
            open.push(child.children());
        }
        Ok(())
    }

    fn apply(
        &mut self,
        value: Value<'a>,
        selector: &Selector,
        found: &mut Vec<Value<'a>>,
    ) -> Result<(), Error> {
        self.visit(value)?;
        match selector {
            Selector::All => value.children().try_for_each(|child| self.keep(child, found)),
            Selector::Names(names) => names.iter().try_for_each(|name| {
                self.visit(value)?;
                value.member(name).map_or(Ok(()), |member| self.keep(member, found))
            }),
            Selector::Indexes(_) | Selector::Slice { .. } if value.kind() != Type::Array => Ok(()),
            Selector::Indexes(indexes) => indexes.iter().try_for_each(|index| {
                self.visit(value)?;
                let element = value.children().nth(resolve(value, *index));
                element.map_or(Ok(()), |element| self.keep(element, found))
            }),
            Selector::Slice { start, end, step } => {
                let elements = value.children().take(resolve(value, *end));
                let mut elements = elements.skip(resolve(value, *start)).step_by(*step);
                elements.try_for_each(|element| self.keep(element, found))
            }
            Selector::Filter(filter) => {
                for candidate in value.children() {
                    if self.test(candidate, filter)? {
                        self.keep(candidate, found)?;
                    }
                }
                Ok(())
            }
        }
    }

    fn test(&mut self, current: Value<'a>, filter: &Filter) -> Result<bool, Error> {
        match filter {
            Filter::Any(filters) | Filter::All(filters) => {
                let decisive = matches!(filter, Filter::Any(_));
                for filter in filters {
                    if self.test(current, filter)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Filter::Exists(term) => Ok(!self.evaluate(current, term)?.is_empty()),
            Filter::Compare(left, comparison, right) => {
                let holds = self.any_pair(current, [left, right], |search, left, right| {
                    compare(left, *comparison, right, search.budget)
                })?;
                Ok(holds != matches!(comparison, Comparison::NotEqual))
            }
            Filter::Matches(term, pattern) => {
                for value in self.evaluate(current, term)? {
                    self.visit(value)?;
                    if self.search(value, pattern)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Filter::MatchesTerm(term, source) => {
                self.any_pair(current, [term, source], |search, value, source| {
                    if source.kind() != Type::String {
                        return Ok(false);
                    }
                    let pattern = Pattern::compile(&source.content(), search.budget)?;
                    pattern.map_or(Ok(false), |pattern| search.search(value, &pattern))
                })
            }
        }
    }

    /// Whether any value of the left term and any value of the right one pass a test.
    fn any_pair(
        &mut self,
        current: Value<'a>,
        [left, right]: [&Term; 2],
        mut test: impl FnMut(&mut Self, Value<'_>, Value<'_>) -> Result<bool, Error>,
    ) -> Result<bool, Error> {
        let lefts = self.evaluate(current, left)?;
        self.n_held += lefts.len();
        let rights = self.evaluate(current, right)?;
        self.n_held -= lefts.len();
        for left in lefts {
            for &right in &rights {
                self.visit(left)?;
                self.visit(right)?;
                if test(self, left, right)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn search(&mut self, value: Value<'_>, pattern: &Pattern) -> Result<bool, Error> {
        Ok(value.kind() == Type::String && pattern.is_in(&value.content(), self.budget)?)
    }

    /// The values of a term.
    fn evaluate<'t>(&mut self, current: Value<'a>, term: &'t Term) -> Result<Vec<Value<'t>>, Error>
    where
        'a: 't,
    {
        self.budget.spend(VISIT_BYTES)?;
        match term {
            Term::Literal(text) => Ok(vec![Value::root(text)]),
            Term::Current(steps) => self.follow(current, steps),
            Term::Root(steps) => self.follow(self.root, steps),
        }
    }
}

/// Compares one pair. `!=` holds if no pair is equal, so it is tested like `==` and then negated.
fn compare(
    left: Value<'_>,
    comparison: Comparison,
    right: Value<'_>,
    budget: &mut dyn Budget,
) -> Result<bool, Error> {
    let accepts = match comparison {
        Comparison::Equal | Comparison::NotEqual if left.is_container() => {
            return are_same(left, right, budget);
        }
        Comparison::Equal | Comparison::NotEqual => Ordering::is_eq,
        Comparison::Less => Ordering::is_lt,
        Comparison::LessOrEqual => Ordering::is_le,
        Comparison::Greater => Ordering::is_gt,
        Comparison::GreaterOrEqual => Ordering::is_ge,
    };
    Ok(order(left, right).is_some_and(accepts))
}

/// Converts an index to one from the start. Only a negative index needs the array's length.
fn resolve(array: Value<'_>, index: i64) -> usize {
    clamp_index(index, if index < 0 { array.children().count() } else { usize::MAX })
}

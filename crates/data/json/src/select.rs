//! Pure. Finds the values that a path selects, in the order in which RedisJSON does.

use std::cmp::Ordering;

use crate::budget::Budget;
use crate::compare::{are_same, order};
use crate::error::Error;
use crate::path::{Comparison, Filter, Path, Selector, Step, Term};
use crate::pattern::{MAX_PATTERN_BYTES, Pattern};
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
    path: &Path<'_>,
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
                // As in RedisJSON, a filter on a scalar tests the scalar itself.
                for candidate in value.children().chain((!value.is_container()).then_some(value)) {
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
            Filter::Exists(term) => Ok(self.evaluate(current, term)?.is_some()),
            Filter::Compare(left, comparison, right) => {
                let operands = self.evaluate(current, left)?.zip(self.evaluate(current, right)?);
                self.compare(operands, *comparison)
            }
            Filter::Matches(term, pattern) => self.search(current, term, pattern),
            Filter::MatchesTerm(term, source) => {
                let source = self.evaluate(current, source)?.filter(|it| it.kind() == Type::String);
                let Some(source) = source else { return Ok(false) };
                self.budget.spend(MAX_PATTERN_BYTES)?;
                let pattern = Pattern::compile(&source.content());
                pattern.map_or(Ok(false), |pattern| self.search(current, term, &pattern))
            }
        }
    }

    fn compare(
        &mut self,
        operands: Option<(Value<'_>, Value<'_>)>,
        comparison: Comparison,
    ) -> Result<bool, Error> {
        let ordering = operands.and_then(|(left, right)| order(left, right));
        let mut is_equal = || match operands {
            Some((left, right)) if left.is_container() => are_same(left, right, self.budget),
            _ => Ok(ordering == Some(Ordering::Equal)),
        };
        Ok(match comparison {
            Comparison::Equal => is_equal()?,
            Comparison::NotEqual => !is_equal()?,
            Comparison::Less => ordering.is_some_and(Ordering::is_lt),
            Comparison::LessOrEqual => ordering.is_some_and(Ordering::is_le),
            Comparison::Greater => ordering.is_some_and(Ordering::is_gt),
            Comparison::GreaterOrEqual => ordering.is_some_and(Ordering::is_ge),
        })
    }

    fn search(
        &mut self,
        current: Value<'a>,
        term: &Term,
        pattern: &Pattern,
    ) -> Result<bool, Error> {
        let string = self.evaluate(current, term)?.filter(|it| it.kind() == Type::String);
        string.map_or(Ok(false), |string| pattern.is_in(&string.content(), self.budget))
    }

    /// The value of a term. A path has one only if it has exactly one match.
    fn evaluate<'t>(
        &mut self,
        current: Value<'a>,
        term: &'t Term,
    ) -> Result<Option<Value<'t>>, Error>
    where
        'a: 't,
    {
        let found = match term {
            Term::Literal(text) => vec![Value::root(text)],
            Term::Current(steps) => self.follow(current, steps)?,
            Term::Root(steps) => self.follow(self.root, steps)?,
        };
        let [value] = found[..] else { return Ok(None) };
        self.visit(value)?;
        Ok(Some(value))
    }
}

/// Converts an index to one from the start. Only a negative index needs the array's length.
fn resolve(array: Value<'_>, index: i64) -> usize {
    clamp_index(index, if index < 0 { array.children().count() } else { usize::MAX })
}

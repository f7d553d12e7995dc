//! Pure. Finds the values that a path selects, in the order in which RedisJSON does.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::ptr;
use std::rc::Rc;

use crate::budget::Budget;
use crate::compare::{are_same, order};
use crate::error::Error;
use crate::finder::{Finder, VISIT_BYTES};
use crate::path::{Comparison, Filter, Path, Selector, Step, Term};
use crate::pattern::Pattern;
use crate::value::{Type, Value};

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
    Document::new(document).select(path, budget)
}

/// A normalized document in which several paths are followed, without a scan for each.
pub struct Document<'a> {
    root: Value<'a>,
    finder: Finder,
}

impl<'a> Document<'a> {
    /// Wraps normalized text, without reading it.
    pub fn new(text: &'a [u8]) -> Self {
        Self { root: Value::root(text), finder: Finder::default() }
    }

    /// See [`select`].
    pub fn select(
        &mut self,
        path: &Path,
        budget: &mut dyn Budget,
    ) -> Result<Vec<Value<'a>>, Error> {
        self.follow(&path.steps, budget)
    }

    /// Like [`Self::select`], for a part of a path.
    pub(crate) fn follow(
        &mut self,
        steps: &[Step],
        budget: &mut dyn Budget,
    ) -> Result<Vec<Value<'a>>, Error> {
        let (root, finder) = (self.root, &mut self.finder);
        Search { root, finder, n_held: 0, constants: Constants::default(), budget }
            .follow(root, steps)
    }
}

struct Search<'a, 'b> {
    root: Value<'a>,
    finder: &'b mut Finder,
    /// The matches in all lists, including those of enclosing filters.
    n_held: usize,
    constants: Constants<'a>,
    budget: &'b mut dyn Budget,
}

/// The results that are the same for every candidate, by the address of that part of the path.
#[derive(Default)]
struct Constants<'a> {
    terms: BTreeMap<*const Term, Rc<Vec<Value<'a>>>>,
    /// The matches in `terms`.
    n_held: usize,
    filters: BTreeMap<*const Filter, bool>,
    /// The last expression from the document, by the address of its text.
    pattern: Option<(*const u8, Option<Pattern>)>,
}

/// The values of a term.
enum Values<'a> {
    Own(Vec<Value<'a>>),
    Shared(Rc<Vec<Value<'a>>>),
}

impl<'a> Deref for Values<'a> {
    type Target = [Value<'a>];

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Own(values) => values,
            Self::Shared(values) => values,
        }
    }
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
        self.visit(start)?;
        let mut open = vec![start.children()];
        while let Some(children) = open.last_mut() {
            let Some(child) = children.next() else {
                open.pop();
                continue;
            };
            self.apply(child, &step.selector, found)?;
            self.visit(child)?;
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
        self.budget.spend(VISIT_BYTES)?;
        match selector {
            Selector::All => {
                self.visit(value)?;
                value.children().try_for_each(|child| self.keep(child, found))
            }
            Selector::Names(names) => names.iter().try_for_each(|name| {
                let member = self.finder.member(value, name, self.budget)?;
                member.map_or(Ok(()), |member| self.keep(member, found))
            }),
            Selector::Indexes(_) | Selector::Slice { .. } if value.kind() != Type::Array => Ok(()),
            Selector::Indexes(indexes) => indexes.iter().try_for_each(|index| {
                let element = self.finder.element(value, *index, self.budget)?;
                element.map_or(Ok(()), |element| self.keep(element, found))
            }),
            Selector::Slice { start, end, step } => {
                let Some(first) = self.finder.element(value, *start, self.budget)? else {
                    return Ok(());
                };
                let start = self.finder.resolve(value, *start, self.budget)?;
                let end = self.finder.resolve(value, *end, self.budget)?;
                for (offset, element) in
                    (0..end.saturating_sub(start)).zip(value.children_from(first))
                {
                    self.budget.spend(element.text.len())?;
                    if offset.is_multiple_of(*step) {
                        self.keep(element, found)?;
                    }
                }
                Ok(())
            }
            Selector::Filter(filter) => {
                self.visit(value)?;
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
        if !filter.is_constant() {
            return self.test_anew(current, filter);
        }
        self.budget.spend(VISIT_BYTES)?;
        if let Some(holds) = self.constants.filters.get(&ptr::from_ref(filter)) {
            return Ok(*holds);
        }
        let holds = self.test_anew(current, filter)?;
        self.constants.filters.insert(filter, holds);
        Ok(holds)
    }

    fn test_anew(&mut self, current: Value<'a>, filter: &Filter) -> Result<bool, Error> {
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
                for &value in &*self.evaluate(current, term)? {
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
                    let address = source.text.as_ptr();
                    let pattern = match search.constants.pattern.take() {
                        Some((last, pattern)) if last == address => pattern,
                        _ => {
                            search.visit(source)?;
                            Pattern::compile(&source.content(), search.budget)?
                        }
                    };
                    let holds = pattern.as_ref().map_or(Ok(false), |it| search.search(value, it));
                    search.constants.pattern = Some((address, pattern));
                    holds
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
        for &left in &*lefts {
            for &right in &*rights {
                self.budget.spend(2 * VISIT_BYTES + left.text.len().min(right.text.len()))?;
                if test(self, left, right)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn search(&mut self, value: Value<'_>, pattern: &Pattern) -> Result<bool, Error> {
        self.visit(value)?;
        Ok(value.kind() == Type::String && pattern.is_in(&value.content(), self.budget)?)
    }

    fn evaluate<'t>(&mut self, current: Value<'a>, term: &'t Term) -> Result<Values<'t>, Error>
    where
        'a: 't,
    {
        self.budget.spend(VISIT_BYTES)?;
        match term {
            Term::Literal(text) => Ok(Values::Own(vec![Value::root(text)])),
            Term::Current(steps) => self.follow(current, steps).map(Values::Own),
            Term::Root(steps) => {
                if let Some(values) = self.constants.terms.get(&ptr::from_ref(term)) {
                    return Ok(Values::Shared(Rc::clone(values)));
                }
                let values = Rc::new(self.follow(self.root, steps)?);
                if self.constants.n_held + values.len() <= self.budget.max_matches() {
                    self.constants.n_held += values.len();
                    self.constants.terms.insert(term, Rc::clone(&values));
                }
                Ok(Values::Shared(values))
            }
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

//! Pure. The regular expressions of filters, with the syntax and the Unicode rules of the `regex`
//! crate, which RedisJSON uses. Neither a translation nor a search can be interrupted, so the cost
//! of each is limited beforehand.

mod automaton;

use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem};
use regex_syntax::hir::translate::Translator;

use crate::budget::Budget;
use crate::error::Error;
use automaton::Automaton;

/// Maximum size of one expression, both as text and when compiled, in bytes.
pub(crate) const MAX_PATTERN_BYTES: usize = 64 << 10;
/// Maximum product of the sizes of an expression's states and of a string, in bytes.
const MAX_SEARCH_COST: usize = 1 << 30;
/// Maximum [`ClassCost`] of one expression.
const MAX_CLASS_COST: usize = 4_096;
/// The cost of a class such as `\w`, whose table is copied.
const TABLE_COST: usize = 8;
/// The cost of a class that may span most of Unicode, and whose case may have to be folded.
const FOLDING_COST: usize = 64;

/// A compiled regular expression.
#[derive(Debug)]
pub(crate) struct Pattern(Automaton);

impl Pattern {
    /// Returns `None` if the expression is invalid. Fails if it is too large.
    pub(crate) fn compile(source: &[u8], budget: &mut dyn Budget) -> Result<Option<Self>, Error> {
        if source.len() > MAX_PATTERN_BYTES {
            return Err(Error::PatternTooCostly);
        }
        budget.spend(MAX_PATTERN_BYTES)?;
        let Ok(source) = str::from_utf8(source) else { return Ok(None) };
        let Ok(syntax) = Parser::new().parse(source) else { return Ok(None) };
        ast::visit(&syntax, ClassCost(0))?;
        let Ok(expression) = Translator::new().translate(source, &syntax) else { return Ok(None) };
        Ok(Some(Self(Automaton::new(&expression, MAX_PATTERN_BYTES)?)))
    }

    /// The compiled size, in bytes.
    pub(crate) const fn n_bytes(&self) -> usize {
        self.0.n_bytes()
    }

    /// Whether any part of `content` matches.
    pub(crate) fn is_in(&self, content: &[u8], budget: &mut dyn Budget) -> Result<bool, Error> {
        let cost = self.0.state_bytes().saturating_mul(content.len());
        if cost > MAX_SEARCH_COST {
            return Err(Error::PatternTooCostly);
        }
        budget.spend(self.0.state_bytes() + cost)?;
        Ok(str::from_utf8(content).is_ok_and(|content| self.0.is_in(content)))
    }
}

/// The work of translating an expression's classes. One character in brackets costs 1.
struct ClassCost(usize);

impl ClassCost {
    const fn add(&mut self, cost: usize) -> Result<(), Error> {
        self.0 += cost;
        if self.0 <= MAX_CLASS_COST { Ok(()) } else { Err(Error::PatternTooCostly) }
    }
}

impl ast::Visitor for ClassCost {
    type Output = ();
    type Err = Error;

    fn finish(self) -> Result<(), Error> {
        Ok(())
    }

    fn visit_pre(&mut self, syntax: &Ast) -> Result<(), Error> {
        self.add(match syntax {
            Ast::ClassPerl(_) => TABLE_COST,
            Ast::ClassUnicode(_) => FOLDING_COST,
            _ => 0,
        })
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Error> {
        self.add(match item {
            ClassSetItem::Empty(_) | ClassSetItem::Union(_) => 0,
            ClassSetItem::Literal(_) => 1,
            ClassSetItem::Range(range) if range.end.c.is_ascii() => 1,
            ClassSetItem::Ascii(class) if !class.negated => 1,
            _ => FOLDING_COST,
        })
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Error> {
        self.add(FOLDING_COST)
    }
}

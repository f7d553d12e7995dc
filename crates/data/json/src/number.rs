//! Pure. Numbers, and the arithmetic on them.

use std::cmp::Ordering;

use crate::error::Error;

/// A JSON number.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// A number without a fraction or an exponent, if it fits.
    Integer(i64),
    /// Any other number. It is finite.
    Float(f64),
}

/// An operation on two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// The sum.
    Add,
    /// The product.
    Multiply,
    /// The first number to the power of the second.
    Power,
}

impl Number {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let float = || text.parse().ok().filter(|it: &f64| it.is_finite()).map(Self::Float);
        text.parse().ok().map(Self::Integer).or_else(float)
    }

    /// The nearest floating-point number.
    pub const fn to_float(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }

    /// The normalized text.
    pub fn to_text(self) -> Vec<u8> {
        match self {
            Self::Integer(integer) => integer.to_string().into(),
            Self::Float(float) => ryu::Buffer::new().format(float).into(),
        }
    }

    /// Computes a result, which is an integer if both numbers are, except for a negative power.
    ///
    /// # Errors
    /// Fails with [`Error::Overflow`] or [`Error::NotANumber`].
    pub fn apply(self, operation: Operation, operand: Self) -> Result<Self, Error> {
        if let (Self::Integer(left), Self::Integer(right)) = (self, operand)
            && (operation != Operation::Power || right >= 0)
        {
            let result = match operation {
                Operation::Add => left.checked_add(right),
                Operation::Multiply => left.checked_mul(right),
                Operation::Power => u32::try_from(right).ok().and_then(|it| left.checked_pow(it)),
            };
            return result.map(Self::Integer).ok_or(Error::Overflow);
        }
        let result = match operation {
            Operation::Add => self.to_float() + operand.to_float(),
            Operation::Multiply => self.to_float() * operand.to_float(),
            Operation::Power => self.to_float().powf(operand.to_float()),
        };
        if result.is_finite() { Ok(Self::Float(result)) } else { Err(Error::NotANumber) }
    }

    pub(crate) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(left), Self::Integer(right)) => Some(left.cmp(&right)),
            _ => self.to_float().partial_cmp(&other.to_float()),
        }
    }
}

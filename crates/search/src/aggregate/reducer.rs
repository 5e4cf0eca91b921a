//! The reducers of GROUPBY, as they are written. `partial.rs` computes them.

use bytes::Bytes;

use super::{ReducerWords, Scope};
use crate::arguments::{Arguments, keyword};
use crate::columns::property;
use crate::error::{Result, invalid, not_offered, quoted};
use crate::rows::ROWS_MAX;

#[derive(Debug)]
pub(super) enum Reducer {
    Count,
    /// A function of the values in a column.
    Of(usize, Function),
}

#[derive(Debug)]
pub(super) enum Function {
    CountDistinct,
    Sum,
    Min,
    Max,
    Average,
    Deviation,
    Quantile(f64),
    ToList,
    /// The value of the row that is first in this order.
    First(Vec<(usize, bool)>),
    Sample(usize),
}

/// The name of the column of a reducer.
pub(super) fn name_of(words: &ReducerWords<'_>) -> Bytes {
    words.name.cloned().unwrap_or_else(|| {
        let arguments: Vec<Bytes> = words.arguments.0.iter().map(property).collect();
        [&b"__generated_alias"[..], words.function, &arguments.join(&b',')].concat().to_ascii_lowercase().into()
    })
}

impl Reducer {
    pub(super) fn parse(words: &ReducerWords<'_>, scope: &mut Scope<'_>) -> Result<Self> {
        let (name, mut arguments) = (&*keyword(words.function), words.arguments);
        let reducer = match name {
            "COUNT" => Self::Count,
            _ => {
                let column = scope.find(&property(arguments.value(name)?))?;
                Self::Of(column, Function::parse(name, &mut arguments, scope)?)
            }
        };
        match arguments.next() {
            Some(word) => invalid(format_args!("Bad arguments for {name}: {} is one too many", quoted(word))),
            None => Ok(reducer),
        }
    }
}

impl Function {
    /// Parses the arguments behind the column.
    fn parse(name: &str, arguments: &mut Arguments<'_>, scope: &mut Scope<'_>) -> Result<Self> {
        Ok(match name {
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Self::CountDistinct,
            "SUM" => Self::Sum,
            "MIN" => Self::Min,
            "MAX" => Self::Max,
            "AVG" => Self::Average,
            "STDDEV" => Self::Deviation,
            "QUANTILE" => Self::Quantile(arguments.amount(name, 1.0)?),
            "TOLIST" => Self::ToList,
            "FIRST_VALUE" if arguments.take("BY") => {
                Self::First(scope.order(Arguments(std::mem::take(&mut arguments.0)))?)
            }
            "FIRST_VALUE" => Self::First(Vec::new()),
            "RANDOM_SAMPLE" => Self::Sample(arguments.count(name, 0..=ROWS_MAX)?),
            _ => return not_offered(format_args!("the reducer {}", quoted(name.as_bytes()))),
        })
    }
}

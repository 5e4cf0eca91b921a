//! The options of a vector field.

use half::{bf16, f16};

use crate::arguments::{Arguments, keyword, unknown};
use crate::error::{Result, invalid, not_offered, quoted};

const DIMENSIONS_MAX: usize = 32_768;
/// The bound of options that count vectors.
const COUNT_MAX: usize = u32::MAX as usize;

#[derive(Clone, Debug)]
pub struct VectorOptions {
    pub element: Element,
    pub dimensions: usize,
    pub metric: Metric,
    /// The options of HNSW; `None` for FLAT.
    pub graph: Option<GraphOptions>,
}

/// The type of the elements of a vector.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Element {
    Float32,
    Float64,
    Float16,
    BFloat16,
    Int8,
    Uint8,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Metric {
    /// The square of the Euclidean distance.
    L2,
    /// One less the inner product.
    InnerProduct,
    /// One less the cosine.
    Cosine,
}

/// The options of a graph. Since none is built, the first two are only reported.
#[derive(Clone, Copy, Debug)]
pub struct GraphOptions {
    pub m: usize,
    pub ef_construction: usize,
    /// At least so many candidates are measured.
    pub(crate) ef_runtime: usize,
}

impl VectorOptions {
    /// Parses what follows the word VECTOR.
    pub(crate) fn parse(arguments: &mut Arguments<'_>) -> Result<Self> {
        let algorithm = arguments.value("VECTOR")?;
        let mut graph = match &*keyword(algorithm) {
            "FLAT" => None,
            "HNSW" => Some(GraphOptions { m: 16, ef_construction: 200, ef_runtime: 10 }),
            _ => return not_offered(format_args!("the vector algorithm {}", quoted(algorithm))),
        };
        let (mut element, mut dimensions, mut metric) = (None, None, None);
        let mut options = arguments.list("VECTOR")?;
        while let Some(word) = options.next() {
            let option = &*keyword(word);
            match (option, &mut graph) {
                ("TYPE", _) => element = Some(Element::parse(options.value(option)?)?),
                ("DIM", _) => dimensions = Some(options.count(option, 1..=DIMENSIONS_MAX)?),
                ("DISTANCE_METRIC", _) => metric = Some(Metric::parse(options.value(option)?)?),
                ("M", Some(graph)) => graph.m = options.count(option, 0..=COUNT_MAX)?,
                ("EF_CONSTRUCTION", Some(graph)) => graph.ef_construction = options.count(option, 0..=COUNT_MAX)?,
                ("EF_RUNTIME", Some(graph)) => graph.ef_runtime = options.count(option, 0..=COUNT_MAX)?,
                // Ranges are exact, and memory is taken as it is needed.
                ("EPSILON", Some(_)) => _ = options.amount(option, f64::from(u32::MAX))?,
                ("INITIAL_CAP" | "BLOCK_SIZE", _) => _ = options.count(option, 0..=COUNT_MAX)?,
                _ => return unknown(word, &["RERANK"]),
            }
        }
        match (element, dimensions, metric) {
            (Some(element), Some(dimensions), Some(metric)) => Ok(Self { element, dimensions, metric, graph }),
            _ => invalid("Missing mandatory parameter: a vector field needs TYPE, DIM and DISTANCE_METRIC"),
        }
    }

    /// The size of a vector.
    pub(crate) fn byte_len(&self) -> usize {
        self.dimensions * self.element.byte_len()
    }

    /// The steps for measuring vectors of so many bytes. The narrow floats take longer, since they have to be converted.
    pub(super) fn steps_for(&self, bytes: usize) -> usize {
        match self.element {
            Element::Float32 | Element::Float64 => bytes / 8,
            Element::Int8 | Element::Uint8 | Element::BFloat16 => bytes / 2,
            Element::Float16 => 2 * bytes,
        }
    }

    /// The elements of a vector. For the cosine, it is scaled to the length 1.
    #[expect(clippy::cast_possible_truncation, reason = "they are used only for estimates")]
    pub(super) fn floats(&self, vector: &[u8]) -> Vec<f32> {
        // A document with several vectors gets no bound, and so is always measured.
        if vector.len() > self.byte_len() {
            return vec![f32::NAN; self.dimensions];
        }
        let mut floats: Vec<f32> = match self.element {
            Element::Float32 => vector.as_chunks().0.iter().map(|&bytes| f32::from_le_bytes(bytes)).collect(),
            Element::Float64 => vector.as_chunks().0.iter().map(|&bytes| f64::from_le_bytes(bytes) as f32).collect(),
            Element::Float16 => vector.as_chunks().0.iter().map(|&bytes| from_float16(bytes)).collect(),
            Element::BFloat16 => vector.as_chunks().0.iter().map(|&bytes| from_bfloat16(bytes)).collect(),
            Element::Int8 => vector.iter().map(|byte| byte.cast_signed().into()).collect(),
            Element::Uint8 => vector.iter().map(|&byte| byte.into()).collect(),
        };
        if self.metric == Metric::Cosine {
            // Beyond this range the square is imprecise. Such a vector gets no bound, and so is always measured.
            let square = super::rotation::inner_product(&floats, &floats);
            let factor = if (1e-30..1e30).contains(&square) { square.sqrt().recip() } else { f32::NAN };
            for float in &mut floats {
                *float *= factor;
            }
        }
        floats
    }
}

impl Element {
    fn parse(word: &[u8]) -> Result<Self> {
        let all = [Self::Float32, Self::Float64, Self::Float16, Self::BFloat16, Self::Int8, Self::Uint8];
        let known = all.into_iter().find(|element| element.name() == keyword(word));
        known.map_or_else(|| not_offered(format_args!("vectors of the type {}", quoted(word))), Ok)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Float32 => "FLOAT32",
            Self::Float64 => "FLOAT64",
            Self::Float16 => "FLOAT16",
            Self::BFloat16 => "BFLOAT16",
            Self::Int8 => "INT8",
            Self::Uint8 => "UINT8",
        }
    }

    pub(crate) fn byte_len(self) -> usize {
        match self {
            Self::Float64 => 8,
            Self::Float32 => 4,
            Self::Float16 | Self::BFloat16 => 2,
            Self::Int8 | Self::Uint8 => 1,
        }
    }

    /// Appends a number. `None` if the type is one of whole numbers, and does not have it.
    #[expect(clippy::cast_possible_truncation, reason = "the schema asks for this precision")]
    pub(crate) fn write(self, number: f64, out: &mut Vec<u8>) -> Option<()> {
        let whole = || (number.fract() == 0.0).then_some(number as i16);
        match self {
            Self::Float32 => out.extend((number as f32).to_le_bytes()),
            Self::Float64 => out.extend(number.to_le_bytes()),
            Self::Float16 => out.extend(f16::from_f64(number).to_le_bytes()),
            Self::BFloat16 => out.extend(bf16::from_f64(number).to_le_bytes()),
            Self::Int8 => out.push(i8::try_from(whole()?).ok()?.cast_unsigned()),
            Self::Uint8 => out.push(whole()?.try_into().ok()?),
        }
        Some(())
    }
}

#[inline]
pub(super) fn from_float16(bytes: [u8; 2]) -> f32 {
    f16::from_le_bytes(bytes).to_f32()
}

#[inline]
pub(super) fn from_bfloat16(bytes: [u8; 2]) -> f32 {
    bf16::from_le_bytes(bytes).to_f32()
}

impl Metric {
    fn parse(word: &[u8]) -> Result<Self> {
        let known =
            [Self::L2, Self::InnerProduct, Self::Cosine].into_iter().find(|metric| metric.name() == keyword(word));
        known.map_or_else(|| invalid("Bad arguments for DISTANCE_METRIC: expected L2, IP or COSINE"), Ok)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::L2 => "L2",
            Self::InnerProduct => "IP",
            Self::Cosine => "COSINE",
        }
    }
}

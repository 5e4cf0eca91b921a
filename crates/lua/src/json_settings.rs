//! The settings of `cjson`, and the functions that show and change them.
//!
//! Settings belong to one table. Those of the global one last until the script ends.

use std::cell::Cell;

use mlua::{LuaString, MultiValue, Value};

use super::arguments::Arguments;

/// Whatever a script sets, tables nested deeper are an error: each level takes stack.
pub(super) const DEPTH_MAX: i32 = 1000;

/// A table whose metatable has this field is encoded as an array, even if it is empty.
pub(super) const ARRAY_MARK: &str = "__is_cjson_array";

/// What to do with infinite numbers and those that are none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InvalidNumbers {
    Refused,
    Allowed,
    Null,
}

/// The settings of one table `cjson`.
pub(super) struct Settings {
    /// Whether a sparse array becomes an object; otherwise it is an error.
    pub(super) convert_sparse: Cell<bool>,
    /// An array is sparse if it has more than this many places per element ...
    pub(super) sparse_ratio: Cell<i32>,
    /// ... and more places than this.
    pub(super) sparse_safe: Cell<i32>,
    pub(super) encode_depth_max: Cell<i32>,
    pub(super) decode_depth_max: Cell<i32>,
    pub(super) digits: Cell<i32>,
    pub(super) encode_invalid: Cell<InvalidNumbers>,
    pub(super) decode_invalid: Cell<bool>,
    /// Whether decoded arrays get a metatable with [`ARRAY_MARK`].
    pub(super) marks_arrays: Cell<bool>,
    /// Shown, and without effect: there is no buffer to keep.
    keep_buffer: Cell<bool>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            convert_sparse: Cell::new(false),
            sparse_ratio: Cell::new(2),
            sparse_safe: Cell::new(10),
            encode_depth_max: Cell::new(DEPTH_MAX),
            decode_depth_max: Cell::new(DEPTH_MAX),
            digits: Cell::new(14),
            encode_invalid: Cell::new(InvalidNumbers::Refused),
            decode_invalid: Cell::new(true),
            marks_arrays: Cell::new(false),
            keep_buffer: Cell::new(true),
        }
    }
}

impl Settings {
    /// Returns to the defaults, so that no script depends on those that its thread has run before.
    pub(super) fn reset(&self) {
        let defaults = Self::default();
        self.convert_sparse.swap(&defaults.convert_sparse);
        self.sparse_ratio.swap(&defaults.sparse_ratio);
        self.sparse_safe.swap(&defaults.sparse_safe);
        self.encode_depth_max.swap(&defaults.encode_depth_max);
        self.decode_depth_max.swap(&defaults.decode_depth_max);
        self.digits.swap(&defaults.digits);
        self.encode_invalid.swap(&defaults.encode_invalid);
        self.decode_invalid.swap(&defaults.decode_invalid);
        self.marks_arrays.swap(&defaults.marks_arrays);
        self.keep_buffer.swap(&defaults.keep_buffer);
    }
}

/// Shows a setting, and changes it if there is an argument.
pub(super) type Method = fn(&Arguments<'_>, &Settings) -> mlua::Result<MultiValue>;

/// The functions by their names.
pub(super) const METHODS: [(&str, Method); 8] = [
    ("decode_array_with_array_mt", |args, settings| switch_setting(args, &settings.marks_arrays)),
    ("encode_sparse_array", encode_sparse_array),
    ("encode_max_depth", |args, settings| integer_setting(args, 1, &settings.encode_depth_max, 1, i32::MAX)),
    ("decode_max_depth", |args, settings| integer_setting(args, 1, &settings.decode_depth_max, 1, i32::MAX)),
    ("encode_number_precision", |args, settings| integer_setting(args, 1, &settings.digits, 1, 14)),
    ("encode_keep_buffer", |args, settings| switch_setting(args, &settings.keep_buffer)),
    ("encode_invalid_numbers", encode_invalid_numbers),
    ("decode_invalid_numbers", |args, settings| switch_setting(args, &settings.decode_invalid)),
];

fn one(value: Value) -> MultiValue {
    [value].into_iter().collect()
}

/// Changes an integer if the argument is given, and returns it.
fn integer_setting(
    args: &Arguments<'_>,
    number: usize,
    setting: &Cell<i32>,
    min: i32,
    max: i32,
) -> mlua::Result<MultiValue> {
    if !args.is_none_or_nil(number) {
        let value = i32::try_from(args.integer(number)?).ok().filter(|value| (min..=max).contains(value));
        let value = value.ok_or_else(|| args.bad(1, &format!("expected integer between {min} and {max}")))?;
        setting.set(value);
    }
    Ok(one(Value::Number(f64::from(setting.get()))))
}

/// A boolean, `on` or `off`; `None` for another word.
fn switch(args: &Arguments<'_>) -> mlua::Result<Result<bool, LuaString>> {
    if let Some(Value::Boolean(value)) = args.get(1) {
        return Ok(Ok(*value));
    }
    let word = args.string(1)?;
    let value = match &*word.as_bytes() {
        b"on" => Some(true),
        b"off" => Some(false),
        _ => None,
    };
    Ok(value.ok_or(word))
}

fn invalid_option(args: &Arguments<'_>, word: &LuaString) -> mlua::Error {
    args.bad(1, &format!("invalid option '{}'", word.to_string_lossy()))
}

fn switch_setting(args: &Arguments<'_>, setting: &Cell<bool>) -> mlua::Result<MultiValue> {
    if !args.is_none_or_nil(1) {
        setting.set(switch(args)?.map_err(|word| invalid_option(args, &word))?);
    }
    Ok(one(Value::Boolean(setting.get())))
}

fn encode_sparse_array(args: &Arguments<'_>, settings: &Settings) -> mlua::Result<MultiValue> {
    let mut values = switch_setting(args, &settings.convert_sparse)?;
    values.extend(integer_setting(args, 2, &settings.sparse_ratio, 0, i32::MAX)?);
    values.extend(integer_setting(args, 3, &settings.sparse_safe, 0, i32::MAX)?);
    Ok(values)
}

fn encode_invalid_numbers(args: &Arguments<'_>, settings: &Settings) -> mlua::Result<MultiValue> {
    if !args.is_none_or_nil(1) {
        settings.encode_invalid.set(match switch(args)? {
            Ok(true) => InvalidNumbers::Allowed,
            Ok(false) => InvalidNumbers::Refused,
            Err(word) if *word.as_bytes() == *b"null" => InvalidNumbers::Null,
            Err(word) => return Err(invalid_option(args, &word)),
        });
    }
    match settings.encode_invalid.get() {
        InvalidNumbers::Null => args.lua().create_string("null").map(Value::String).map(one),
        other => Ok(one(Value::Boolean(other == InvalidNumbers::Allowed))),
    }
}

//! YAML as JSON values, and values as the types of configuration files. Reading a text by its type would make tens of kilobytes of code for each struct.
//! Must not know any kind of file.

#![forbid(unsafe_code)]

mod repeated;
mod spelling;
mod typed;

use serde::de::DeserializeOwned;
use serde_json::Value;
pub use serde_saphyr::Error;

pub use self::repeated::last_wins;
pub use self::typed::{Fault, exactly, leniently};

pub fn value(text: &str) -> Result<Value, Error> {
    // The parser limits how many consecutive comments it keeps, and nothing here reads them. Its excerpts would put keys and tokens into errors.
    serde_saphyr::from_str_with_options(text, serde_saphyr::options! { emit_comments: false, with_snippet: false })
}

/// As Go reads objects: 0644 is octal.
pub fn object(text: &str) -> Result<Value, Error> {
    serde_saphyr::from_str_with_options(
        text,
        serde_saphyr::options! { legacy_octal_numbers: true, emit_comments: false, with_snippet: false },
    )
}

pub fn text(value: &Value) -> Result<String, String> {
    serde_saphyr::to_string(value).map_err(|error| error.to_string())
}

/// A file, `leniently`.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    leniently(&with_words(text).map_err(|error| error.to_string())?).map_err(|fault| fault.to_string())
}

/// `no` and `1.10` stay words: the type says whether they are more.
fn with_words(text: &str) -> Result<Value, Error> {
    let mut value = serde_saphyr::from_str_with_options(
        text,
        serde_saphyr::options! { strict_booleans: true, emit_comments: false, with_snippet: false },
    )?;
    spelling::keep(text, &mut value)?;
    Ok(value)
}

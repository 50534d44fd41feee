//! Reads JSON as loosely as etcd's gateway does, where the generated parsers are strict.
//!
//! | input | meaning |
//! |---|---|
//! | `null` for a field or a whole request | the default |
//! | line breaks in base64, as `base64` and MIME encoders write them | ignored |
//! | `10.0` or `1e1` for an integer | 10 |

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Value};

/// Up to this magnitude a float is exactly the integer that was written.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// A JSON value that deserialises by the rules above.
pub struct Lenient(pub Value);

impl<'de> Deserializer<'de> for Lenient {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Object(fields) => {
                let set = fields.into_iter().filter(|(_, value)| !value.is_null());
                MapDeserializer::new(set.map(|(name, value)| (name, Lenient(value)))).deserialize_any(visitor)
            }
            Value::Array(items) => SeqDeserializer::new(items.into_iter().map(Lenient)).deserialize_any(visitor),
            Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
                Some(float) if float.fract() == 0.0 && float.abs() < EXACT_MAX => visitor.visit_i64(float as i64),
                _ => number.deserialize_any(visitor),
            },
            other => other.deserialize_any(visitor),
        }
    }

    /// pbjson asks for a `str` only to decode base64. Text fields are asked for as `String`, and keep their line breaks.
    fn deserialize_str<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Error> {
        if let Value::String(text) = &mut self.0 {
            text.retain(|c| c != '\r' && c != '\n');
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char string bytes byte_buf unit unit_struct newtype_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

impl IntoDeserializer<'_, Error> for Lenient {
    type Deserializer = Lenient;

    fn into_deserializer(self) -> Lenient {
        self
    }
}

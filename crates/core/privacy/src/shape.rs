//! The shapes that a pattern can state for its subject, as in `{subject:email}`.

use crate::overlap::Step;

const UUID_DASHES: [usize; 4] = [8, 13, 18, 23];
const UUID_BYTES: usize = 36;

/// What a subject looks like. Unlike a subject without a shape, it may contain the pattern's delimiter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shape {
    Any,
    Digits,
    Email,
    Uuid,
}

fn is_email_byte(byte: u8) -> bool {
    !byte.is_ascii_control() && !b" @:/,;|{}".contains(&byte)
}

impl Shape {
    pub fn named(name: &str) -> Option<Shape> {
        Some(match name {
            "any" => Shape::Any,
            "digits" => Shape::Digits,
            "email" => Shape::Email,
            "uuid" => Shape::Uuid,
            _ => return None,
        })
    }

    pub fn fits(self, subject: &[u8]) -> bool {
        let is_word = |part: &[u8], fits: fn(u8) -> bool| !part.is_empty() && part.iter().copied().all(fits);
        match self {
            Shape::Any => !subject.is_empty(),
            Shape::Digits => is_word(subject, |byte| byte.is_ascii_digit()),
            Shape::Email => subject
                .iter()
                .position(|byte| *byte == b'@')
                .is_some_and(|at| is_word(&subject[..at], is_email_byte) && is_word(&subject[at + 1..], is_email_byte)),
            Shape::Uuid => {
                let fits = |(at, byte): (usize, &u8)| {
                    if UUID_DASHES.contains(&at) { *byte == b'-' } else { byte.is_ascii_hexdigit() }
                };
                subject.len() == UUID_BYTES && subject.iter().enumerate().all(fits)
            }
        }
    }

    /// Whether a subject can go on after this byte, so that the byte does not say where the subject ends.
    pub fn continues_after(self, byte: u8) -> bool {
        match self {
            Shape::Any => true,
            Shape::Digits => byte.is_ascii_digit(),
            Shape::Email => is_email_byte(byte),
            Shape::Uuid => false,
        }
    }

    pub fn steps(self) -> Vec<Step> {
        match self {
            Shape::Any => vec![Step::Many(|_| true)],
            Shape::Digits => vec![Step::Many(|byte| byte.is_ascii_digit())],
            Shape::Email => vec![Step::Many(is_email_byte), Step::Byte(b'@'), Step::Many(is_email_byte)],
            Shape::Uuid => {
                let hex = Step::One(|byte| byte.is_ascii_hexdigit());
                (0..UUID_BYTES).map(|at| if UUID_DASHES.contains(&at) { Step::Byte(b'-') } else { hex }).collect()
            }
        }
    }
}

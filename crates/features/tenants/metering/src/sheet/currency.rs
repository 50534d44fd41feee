//! Currencies as they are written: an ISO 4217 code, or a sign that several currencies share.

/// Each shared sign with its currencies. The first one applies if nothing names another.
const SHARED_SIGNS: [(&str, &str); 2] = [
    ("$", "USD ARS AUD BBD BMD BND BRL BSD BZD CAD CLP COP DOP FJD GYD HKD JMD KYD MXN NAD NZD SGD TTD TWD UYU XCD"),
    ("¥", "JPY CNY"),
];
/// Abbreviations of thousands, millions and billions that look like currency codes.
const MAGNITUDES: [&str; 6] = ["tsd", "mil", "mio", "mln", "mrd", "bln"];

/// The ISO 4217 form of a code or an unambiguous sign.
pub(crate) fn code(text: &str) -> Option<String> {
    match text.trim() {
        "€" => Some("EUR".to_owned()),
        "£" => Some("GBP".to_owned()),
        "US$" | "us$" => Some("USD".to_owned()),
        word if MAGNITUDES.iter().any(|magnitude| word.eq_ignore_ascii_case(magnitude)) => None,
        code => (code.len() == 3 && code.bytes().all(|b| b.is_ascii_alphabetic())).then(|| code.to_ascii_uppercase()),
    }
}

/// A code, a shared sign, or both if they agree, as in `$5 CAD`.
pub(super) fn read(text: &str) -> Option<String> {
    code(text).or_else(|| {
        let (sign, _) = SHARED_SIGNS.into_iter().find(|(sign, _)| text.contains(sign))?;
        match text.replacen(sign, "", 1).trim() {
            "" => Some(sign.to_owned()),
            rest => common(sign, &code(rest)?),
        }
    })
}

/// The more specific of two currencies, unless they contradict each other.
pub(crate) fn common(one: &str, other: &str) -> Option<String> {
    let covers = |written: &str, code: &str| written == code || codes_of(written).any(|known| known == code);
    if covers(one, other) { Some(other.to_owned()) } else { covers(other, one).then(|| one.to_owned()) }
}

/// The code to store for a written currency, given the one in use.
pub(crate) fn resolve(written: &str, in_use: &str) -> String {
    common(written, in_use).unwrap_or_else(|| codes_of(written).next().unwrap_or(written).to_owned())
}

fn codes_of(sign: &str) -> impl Iterator<Item = &str> {
    SHARED_SIGNS.into_iter().filter(move |(known, _)| *known == sign).flat_map(|(_, codes)| codes.split(' '))
}

//! Whether Redis says the same as we do, as far as it can.

use super::text;
use command::Reply;

/// Whether two replies are the same but for order, chance, time passing and the precision of floats.
pub fn alike(name: &str, ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        // Redis shares small integers, and keeps what INCRBYFLOAT prints as text even if it is an integer.
        (Reply::Integer(_), Reply::Integer(_)) if name == "OBJECT" => true,
        (Reply::Bulk(a), Reply::Bulk(b)) if name == "OBJECT" && a == "int" => b == "int" || b == "embstr",
        // Redis' SORT converts the sorted set that it reads.
        (Reply::Bulk(a), Reply::Bulk(b)) if name == "OBJECT" && a == "listpack" && b == "skiplist" => true,
        // Redis 7.0 has no listpacks for lists and sets, and a set that lost its last text is no intset again.
        (Reply::Bulk(a), Reply::Bulk(b)) if name == "OBJECT" && (a == "listpack" || a == "intset") => {
            a == b || b == "hashtable" || b == "quicklist"
        }
        // Redis 7.2 looks at the key before the range; later releases do not.
        (Reply::Error(a), _)
            if matches!(name, "BITCOUNT" | "BITPOS") && (a.contains("syntax") || a.contains("not an integer")) =>
        {
            matches!(theirs, Reply::Error(_) | Reply::Integer(-1 | 0))
        }
        // Ours repeat at most 128 bytes of a word.
        (Reply::Error(a), Reply::Error(b)) if a.len() > 128 => b.starts_with(a.get(..128).unwrap_or(a)),
        (Reply::Error(a), Reply::Error(b)) => {
            // We escape the line breaks that Redis turns into blanks.
            a.replace("\\x0d\\x0a", "  ") == *b
                || a.contains("value must between")
                || (a.contains("Unbalanced") && b.contains("Unbalanced"))
        }
        // Redis 7.0 lets LPOS have the one rank that has no opposite.
        (Reply::Error(a), _) => a.contains("256 MiB") || a.contains("value must between"),
        // RESP3 has one null.
        (Reply::NullArray, Reply::Null) => true,
        (Reply::Integer(a), Reply::Integer(b)) if name.ends_with("TTL") || name.ends_with("TIME") => {
            a.signum() == b.signum() && (a - b).abs() < 1000
        }
        (Reply::Bulk(a), Reply::Bulk(b)) if name.ends_with("FLOAT") => close(a, b),
        (Reply::Array(a), Reply::Array(b)) if name.contains("RAND") => a.len() == b.len(),
        (Reply::Set(a), Reply::Set(b)) => sorted(a) == sorted(b),
        // Members of a set that are not to be sorted, and elements that compare as equal, come as they lie.
        (Reply::Array(a), Reply::Array(b)) if name.starts_with("SORT") => a.len() == b.len(),
        // Cursors are our own; what a walk finds is checked against the model.
        (Reply::Array(_), Reply::Array(_)) if name.ends_with("SCAN") => true,
        (Reply::Array(a), Reply::Array(b)) if matches!(name, "KEYS" | "HKEYS" | "HVALS") => sorted(a) == sorted(b),
        (Reply::Map(a), Reply::Map(b)) if name == "HGETALL" => {
            let flat = |m: &[(Reply, Reply)]| {
                m.iter().map(|(k, v)| Reply::Array(vec![k.clone(), v.clone()])).collect::<Vec<_>>()
            };
            sorted(&flat(a)) == sorted(&flat(b))
        }
        (Reply::Array(a), Reply::Array(b)) if name == "GEOPOS" => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a == b || alike("", a, b))
        }
        // Neighbors of the searched area come in an order of their own.
        (Reply::Array(a), Reply::Array(b)) if name.starts_with("GEO") => sorted(a) == sorted(b),
        _ if matches!(name, "XINFO" | "XPENDING" | "XREADGROUP") => facts(ours, theirs),
        _ => ours == theirs,
    }
}

/// Whether both say the same of a stream, but for times, and facts that are about memory or that Redis 7.0 has not.
pub fn facts(ours: &Reply, theirs: &Reply) -> bool {
    const OTHER: [&[u8]; 6] =
        [b"radix-tree-keys", b"radix-tree-nodes", b"idle", b"inactive", b"seen-time", b"active-time"];
    let known = |map: &[(Reply, Reply)]| {
        let pairs = map.iter().filter(|(name, _)| !matches!(name, Reply::Bulk(n) if OTHER.contains(&&n[..])));
        pairs.cloned().collect::<Vec<_>>()
    };
    match (ours, theirs) {
        (Reply::Map(a), Reply::Map(b)) => {
            let (a, b) = (known(a), known(b));
            // Redis 7.0 believes a group that is said to have read more than was ever added, and tells a negative lag.
            let is_absurd = |fact: &(Reply, Reply)| matches!(fact, (Reply::Bulk(n), Reply::Integer(..0)) if n == "lag");
            a.len() == b.len() && a.iter().zip(&b).all(|(a, b)| a.0 == b.0 && (is_absurd(b) || facts(&a.1, &b.1)))
        }
        // A pending entry and when it was delivered, or how long ago.
        (Reply::Array(a), Reply::Array(b)) if matches!(&a[..], [.., Reply::Integer(_), Reply::Integer(_)]) => {
            let near = |at: usize| match (&a[at], &b[at]) {
                (Reply::Integer(a), Reply::Integer(b)) => (a - b).abs() < 2000,
                _ => false,
            };
            a.len() == b.len() && (0..a.len()).all(|at| if at == a.len() - 2 { near(at) } else { a[at] == b[at] })
        }
        (Reply::Array(a), Reply::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| facts(a, b)),
        (Reply::NullArray, Reply::Null) => true,
        _ => ours == theirs,
    }
}

fn close(a: &[u8], b: &[u8]) -> bool {
    let number = |w: &[u8]| std::str::from_utf8(w).unwrap().parse::<f64>().unwrap();
    let (a, b) = (number(a), number(b));
    a == b || (a - b).abs() <= a.abs().max(1.0) * 1e-12
}

fn sorted(items: &[Reply]) -> Vec<String> {
    let mut shown: Vec<String> = items
        .iter()
        .map(|item| match item {
            Reply::Array(inner) => sorted(inner).join(" "),
            other => text::show(other),
        })
        .collect();
    shown.sort();
    shown
}

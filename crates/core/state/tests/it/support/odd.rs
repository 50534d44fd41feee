//! Odd commands: words of all kinds, now and then in places where they do not belong.

use stdx::Rng;

/// Commands whose names begin so, each with what its words usually are (shapes.txt).
pub fn shapes(prefix: &str) -> Vec<(&'static str, &'static str)> {
    let lines = include_str!("shapes.txt").lines().filter(|line| line.starts_with(prefix));
    let all = lines.flat_map(|line| {
        let (name, shapes) = line.split_once(' ').unwrap();
        shapes.split(' ').map(move |shape| (name, shape))
    });
    all.collect()
}

const OPTIONS: &[&str] = &[
    "NX",
    "XX",
    "GT",
    "LT",
    "GET",
    "KEEPTTL",
    "PERSIST",
    "EX",
    "PX",
    "EXAT",
    "PXAT",
    "ex",
    "idx",
    "LEN",
    "WITHMATCHLEN",
    "MINMATCHLEN",
    "DB",
    "REPLACE",
    "MATCH",
    "COUNT",
    "TYPE",
    "WITHVALUES",
    "ASYNC",
    "SYNC",
    "RANK",
    "CH",
    "INCR",
    "REV",
    "BYSCORE",
    "BYLEX",
    "WITHSCORES",
    "WEIGHTS",
    "AGGREGATE",
    "LIMIT",
    "MAXLEN",
    "nonsense",
    "a\r\nb",
];

const NUMBERS: &[&str] = &[
    "0",
    "1",
    "-1",
    "2",
    "5",
    "-3",
    "10",
    "100",
    "3.5",
    "-0.25",
    "1e3",
    " 1",
    "1 ",
    "+1",
    "01",
    "-0",
    "",
    "x",
    "inf",
    "-inf",
    "nan",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "9223372036854775806",
    "1e400",
    ".5",
];

const TIMES: &[&str] = &[
    "100",
    "1000",
    "100000",
    "0",
    "-1",
    "-100",
    "x",
    "1.5",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775",
    "9223372036854776",
    "4102444800",
    "4102444800000",
    "",
];

const VALUES: &[&str] =
    &["", "1", "41", "text", "0.1", "-7.25", "9223372036854775807", "*", "k[1-3]", "h*", "ohmytext", "mynewtext"];

/// One of these words.
pub fn pick<'a>(rng: &mut Rng, from: &[&'a str]) -> &'a str {
    from[rng.below(from.len() as u64) as usize]
}

/// A word of a kind: `k`ey, `f`ield, `v`alue, `n`umber, `o`ption, `t`ime, key of `a` list,
/// a `s`et or a `z`set, something `b`rief, `w`here, `r`ange of scores, member as `x`; of bits an `i`ndex, a `u`nit, how to
/// combine them as `q`, what is done with an integer as `c` and its t`y`pe, and the words `O`VERFLOW and what it is as `p`; keys of
/// approximate counts as `P` and a question about one as `g`; keys of `G`eographic sets, `L`ongitudes and latitudes, a `d`istance and its `U`nit, the words
/// `F`ROMLONLAT, FROM`M`EMBER, BY`R`ADIUS, `B`YBOX, `S`TORE, and what a search is `A`sked besides; what SORT sor`T`s, its `m`odes, the words B`Y`, `Z` for GET, L`I`MIT with `N`umbers,
/// STORE as `D`, and patterns as `W`; keys of streams as `X`, entry I`D`s as `J`, ends of ranges as `E`, where a read begins as `V`, the words STREAMS as `j`,
/// COUNT as `K`, MAXLEN and MINID as `h` with `=` as `Q`, any option as `H`, those of XSETID as `l`, words of XINFO as `C`, `9`, `0`;
/// groups as `1` and consumers as `2`, subcommands of XGROUP and their options as `!@#%&+`, GROUP as `3`, IDLE as `4`, options of XCLAIM as `5` and `6`, where a group reads as `7`, milliseconds as `8`.
pub fn word(rng: &mut Rng, kind: char) -> String {
    // Now and then a word is of the wrong kind; times are not, because keys that expire at once make chance decide.
    // Nor are keys of approximate counts, whose bytes differ by the count that Redis leaves in them.
    let kind = if !"tP".contains(kind) && rng.one_in(25) {
        pick(rng, &["k", "v", "n", "o", "t"]).chars().next().unwrap()
    } else {
        kind
    };
    match kind {
        'k' => pick(rng, &["k1", "k2", "k3", "h1", "h2"]).to_owned(),
        'f' => pick(rng, &["f1", "f2", "f3", "f4"]).to_owned(),
        'a' => pick(rng, &["l1", "l1", "l2", "l3", "k1"]).to_owned(),
        'z' => pick(rng, &["z1", "z1", "z2", "z3", "s1", "k1"]).to_owned(),
        'r' => pick(rng, &["-inf", "+inf", "(1", "1", "2", "5", "(5", "-3", "0", "x", "(", "nan", "100"]).to_owned(),
        'x' => pick(rng, &["-", "+", "[1", "(2", "[text", "[", "x", ""]).to_owned(),
        's' => pick(rng, &["s1", "s1", "s2", "s3", "k1"]).to_owned(),
        'b' => pick(rng, &["1", "2", "3", "", "text"]).to_owned(),
        'w' => pick(rng, &["LEFT", "RIGHT", "left", "BEFORE", "AFTER", "nowhere", "MIN", "MAX", "SUM"]).to_owned(),
        'n' => pick(rng, NUMBERS).to_owned(),
        'o' => pick(rng, OPTIONS).to_owned(),
        'i' => pick(rng, &["0", "1", "1", "2", "7", "9", "-1", "-9", "-17", "30", "100", "#2"]).to_owned(),
        'P' => pick(rng, &["p1", "p1", "p2", "p3", "l1", "s1"]).to_owned(),
        'g' => pick(rng, &["ENCODING", "GETREG", "DECODE", "TODENSE", "encoding", "ENCODING", "what"]).to_owned(),
        'G' => pick(rng, &["g1", "g1", "g1", "g2", "k1"]).to_owned(),
        'L' => pick(rng, &["0", "1", "1.5", "-1", "2.25", "80", "-84", "86", "x", "0.001", "45"]).to_owned(),
        // Redis 7.0 misses members of areas that reach around the earth.
        'd' => pick(rng, &["0", "1", "10", "200", "1000", "2000", "-1", "x"]).to_owned(),
        'U' => pick(rng, &["m", "km", "km", "KM", "ft", "mi", "ly"]).to_owned(),
        'F' => "FROMLONLAT".to_owned(),
        'M' => "FROMMEMBER".to_owned(),
        'R' => "BYRADIUS".to_owned(),
        'B' => "BYBOX".to_owned(),
        'S' => pick(rng, &["STORE", "STOREDIST"]).to_owned(),
        'A' => pick(rng, &["ASC", "DESC", "WITHDIST", "WITHHASH", "WITHCOORD", "ANY", "COUNT", "STOREDIST"]).to_owned(),
        'T' => pick(rng, &["l1", "l2", "s1", "s2", "z1", "z2", "k1", "l3"]).to_owned(),
        'm' => pick(rng, &["ALPHA", "alpha", "ALPHA", "DESC", "ASC", "nonsense"]).to_owned(),
        'Y' => "BY".to_owned(),
        'Z' => "GET".to_owned(),
        'I' => "LIMIT".to_owned(),
        'N' => pick(rng, &["0", "1", "2", "-1", "100", "x"]).to_owned(),
        'D' => "STORE".to_owned(),
        'W' => pick(rng, &["k*", "h*->f1", "#", "nosort", "k*->f1", "*", "h*->", "x*"]).to_owned(),
        'u' => pick(rng, &["BIT", "BYTE", "bit", "byte", "NIBBLE"]).to_owned(),
        'q' => pick(rng, &["AND", "OR", "XOR", "NOT", "and", "NAND"]).to_owned(),
        'c' => pick(rng, &["GET", "SET", "INCRBY", "incrby", "SET"]).to_owned(),
        'y' => pick(rng, &["u1", "i1", "u8", "i8", "i64", "u63", "u64", "i5", "u13", "x8", "i65", "u01"]).to_owned(),
        'O' => "OVERFLOW".to_owned(),
        'p' => pick(rng, &["WRAP", "SAT", "FAIL", "sat", "NONE"]).to_owned(),
        'X' => pick(rng, &["x1", "x1", "x1", "x2", "x3", "k1"]).to_owned(),
        'J' => match rng.below(12) {
            0 => pick(rng, &["0-0", "0", "x", "-", "+", "18446744073709551616", "1-", "(1-1"]).to_owned(),
            1..3 => format!("{}-*", rng.below(40)),
            3..5 => rng.below(40).to_string(),
            _ => format!("{}-{}", rng.below(40), rng.below(4)),
        },
        'E' => match rng.below(8) {
            0..2 => "-".to_owned(),
            2..4 => "+".to_owned(),
            4 => format!("({}-{}", rng.below(40), rng.below(4)),
            5 => pick(rng, &["(0-0", "(0", "(", "x", "(18446744073709551615-18446744073709551615", "(-", "5-*"])
                .to_owned(),
            6 => rng.below(40).to_string(),
            _ => format!("{}-{}", rng.below(40), rng.below(4)),
        },
        'V' => match rng.below(6) {
            0 => pick(rng, &["$", ">", "-", "x", "0-0", "18446744073709551615-18446744073709551615"]).to_owned(),
            _ => format!("{}-{}", rng.below(40), rng.below(4)),
        },
        '1' => pick(rng, &["g1", "g1", "g1", "g2"]).to_owned(),
        '2' => pick(rng, &["c1", "c2", "c1", "c2", "c3"]).to_owned(),
        '!' => "CREATE".to_owned(),
        '@' => "SETID".to_owned(),
        '#' => "DESTROY".to_owned(),
        '%' => "CREATECONSUMER".to_owned(),
        '&' => "DELCONSUMER".to_owned(),
        '+' => pick(rng, &["MKSTREAM", "MKSTREAM", "ENTRIESREAD", "entriesread"]).to_owned(),
        '3' => "GROUP".to_owned(),
        '4' => "IDLE".to_owned(),
        '5' => pick(rng, &["IDLE", "TIME", "RETRYCOUNT", "FORCE", "JUSTID", "FORCE", "JUSTID", "COUNT"]).to_owned(),
        '6' => "LASTID".to_owned(),
        '7' if rng.one_in(4) => format!("{}-{}", rng.below(40), rng.below(4)),
        '7' => pick(rng, &[">", ">", ">", ">", "0", "0-0", "$", "x"]).to_owned(),
        '8' => pick(rng, &["0", "0", "0", "50000", "100000", "-5", "1000000000000", "x"]).to_owned(),
        '9' => "GROUPS".to_owned(),
        '0' => "CONSUMERS".to_owned(),
        'j' => "STREAMS".to_owned(),
        'K' => pick(rng, &["COUNT", "COUNT", "count", "COUNT", "LIMIT"]).to_owned(),
        'h' => pick(rng, &["MAXLEN", "MINID", "maxlen"]).to_owned(),
        'Q' => "=".to_owned(),
        'H' => pick(rng, &["NOMKSTREAM", "MAXLEN", "MINID", "=", "LIMIT", "MAXLEN", "GROUP", "NOACK"]).to_owned(),
        'l' => pick(rng, &["ENTRIESADDED", "MAXDELETEDID", "entriesadded"]).to_owned(),
        'C' => pick(rng, &["STREAM", "STREAM", "FULL", "stream"]).to_owned(),
        't' => pick(rng, TIMES).to_owned(),
        'e' => pick(rng, &["ENCODING", "encoding", "REFCOUNT", "FREQ", "nope"]).to_owned(),
        _ if rng.one_in(12) => "x".repeat(rng.range(40, 900) as usize),
        _ => pick(rng, VALUES).to_owned(),
    }
}

use super::*;

const UUID: &str = "3f2504e0-4f89-41d3-9a0c-0305e82c3301";

#[test]
fn a_key_has_its_whole_literal_subject() {
    let (cart, tagged_cart, tagged) = (format!("cart-{UUID}-a-1"), format!("cart-{{{UUID}}}-a"), format!("{{{UUID}}}"));
    for (pattern, key, subject) in [
        ("user:{subject}:*", "user:1:cart", Some("1")),
        ("user:{subject}:*", "user:12:cart:3", Some("12")),
        ("user:{subject}:*", "user:[1]*:cart", Some("[1]*")),
        ("user:{subject}:*", "user::cart", None),
        ("user:{subject}:*", "user:1", None),
        ("user:{subject}", "user:1:cart", None),
        ("user:{{subject}}:*", "user:{1}:cart", Some("1")),
        ("{subject}.json", "ada@example.org.json", Some("ada@example.org")),
        ("u?:{subject}", "us:1", None),
        ("order:{subject}:{id}", "order:1:77", None),
        ("u_{subject}_*", "u_ann_lee_cart", Some("ann")),
        ("u_{subject:any}_*", "u_ann_lee_cart", Some("ann_lee")),
        ("u_{subject:any}_*", "u_ann_cart", Some("ann")),
        ("profile.{subject:email}.*", "profile.ada.l@example.co.uk.name", Some("ada.l@example.co.uk")),
        ("profile.{subject:email}.*", "profile.settings.name", None),
        ("cart-{subject:uuid}-*", &cart, Some(UUID)),
        ("cart-{subject:uuid}-*", &tagged_cart, Some(&tagged)),
        ("user:{subject:digits}", "user:count", None),
        ("tenant:*:user:{subject}", "tenant:acme:user:7", Some("7")),
        ("tenant:*:user:{subject}", "tenant:a:b:user:7", None),
        ("tenant:*:user:{subject}", "tenant::user:7", None),
        ("order:{subject}:*:total", "order:7:99:total", Some("7")),
        ("order:{subject}:*:total", "order:7:99:totals", None),
    ] {
        let found = Pattern::parse(pattern).unwrap().subject_of(key.as_bytes());
        assert_eq!(found, subject.map(str::as_bytes), "{pattern} {key}");
    }
}

#[test]
fn bad_patterns_are_refused() {
    use InvalidPattern::*;
    let long = "x".repeat(257);
    for (text, error) in [
        ("user:*", Placeholder),
        ("{subject}:{subject}", Placeholder),
        ("{subject:uuid}:{subject:uuid}", Placeholder),
        ("{subject:name}", Shape),
        ("{subject:uuid", Shape),
        ("*{subject}", NoDelimiter),
        ("a**:{subject}", NoDelimiter),
        ("user:{subject}*", NoDelimiter),
        ("user:{subject}*:a", NoDelimiter),
        ("*:*:*:*:*:{subject}", TooLong),
        (&long, TooLong),
    ] {
        assert_eq!(Pattern::parse(text), Err(error), "{text}");
    }
}

/// All keys of up to seven bytes from a small alphabet, also with hash tags, in order, and patterns over it.
fn universe() -> (Vec<Vec<u8>>, Vec<Pattern>) {
    let texts = "a:{subject}:* a:{subject} 1:{subject}:* {subject}:a {subject}1* a{subject}1 *:{subject} a*:{subject}:* \
        {subject}:*:a a{subject:any}:* {subject:digits}:* *:{subject:digits}";
    let key = |length: u32, n: usize| (0..length).map(|at| b"a1:"[n / 3_usize.pow(at) % 3]).collect::<Vec<_>>();
    let mut keys: Vec<_> = (1..=7).flat_map(|length| (0..3_usize.pow(length)).map(move |n| key(length, n))).collect();
    let in_hash_tags = keys.iter().map(|key| String::from_utf8_lossy(key).replace('1', "{1}").into_bytes());
    keys.extend(Vec::from_iter(in_hash_tags));
    keys.sort();
    keys.dedup();
    (keys, texts.split_whitespace().map(|text| Pattern::parse(text).unwrap()).collect())
}

#[test]
fn patterns_overlap_exactly_when_a_key_matches_both() {
    let (keys, patterns) = universe();
    for a in &patterns {
        for b in &patterns {
            let is_shared = keys.iter().any(|key| a.subject_of(key).is_some() && b.subject_of(key).is_some());
            assert_eq!(a.overlaps(b), is_shared, "{a:?} {b:?}");
        }
    }
    let [digits, email] = ["u:{subject:digits}:*", "u:{subject:email}:*"].map(|text| Pattern::parse(text).unwrap());
    assert!(!digits.overlaps(&email));
}

#[test]
fn seeking_skips_no_key_of_the_subject() {
    let (keys, patterns) = universe();
    for (pattern, subject) in patterns.iter().flat_map(|pattern| ["a", "1", "11", "a:1"].map(|name| (pattern, name))) {
        let is_own = |key: &&Vec<u8>| pattern.subject_of(key) == Some(subject.as_bytes());
        let (mut found, mut from) = (Vec::new(), Vec::new());
        while let Some(bound) = pattern.seek(subject.as_bytes(), &from) {
            assert!(bound >= from);
            let Some(key) = keys.get(keys.partition_point(|key| *key < bound)) else { break };
            found.extend(Some(key).filter(is_own));
            from = [&key[..], &[0]].concat();
        }
        assert_eq!(found, Vec::from_iter(keys.iter().filter(is_own)), "{pattern:?} {subject}");
    }
}

#[test]
fn doubtful_patterns_are_recognised() {
    let parse = |text| Pattern::parse(text).unwrap();
    assert_eq!(parse("order:{subject}:{id}").literal_placeholder().as_deref(), Some("{id}"));
    assert_eq!(parse("user:{{subject}}:*").literal_placeholder(), None);
    assert_eq!(parse("profile.{subject:email}.*").ambiguous_delimiter(), Some('.'));
    for text in ["user:{subject:email}:*", "cart-{subject:uuid}-*", "u_{subject}_*", "{subject:any}.json"] {
        assert_eq!(parse(text).ambiguous_delimiter(), None, "{text}");
    }
}

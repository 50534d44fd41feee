use crate::{DEFAULT_USER, Denied, Refused, User, Users};
use bytes::Bytes;
use command::lookup;
use stdx::Rng;

fn words(line: &str) -> Vec<Bytes> {
    line.split_ascii_whitespace().map(|w| Bytes::copy_from_slice(w.as_bytes())).collect()
}

fn users(rules: &str) -> Result<Users, Refused> {
    let mut users = Users::default();
    users.set(&Bytes::from_static(b"u"), &words(rules)).map(|()| users)
}

fn user(rules: &str) -> User {
    let users = users(rules).unwrap_or_else(|why| panic!("{rules}: {why}"));
    (**users.get(b"u").unwrap()).clone()
}

/// What the user with these rules is denied in each of these commands; `ok` for nothing.
fn check(rules: &str, commands: &[(&str, &str)]) {
    let user = user(rules);
    for (line, expected) in commands {
        let words = words(line);
        let name = lookup(&words[0]).unwrap();
        let spec = words.get(1).and_then(|sub| name.subcommand(sub)).unwrap_or(name);
        let at = |what: &str, at: usize| format!("{what} {}", String::from_utf8_lossy(&words[at]));
        let found = match user.check(spec, &words) {
            Ok(()) => "ok".to_owned(),
            Err(Denied::Command) => "command".to_owned(),
            Err(Denied::Key(key)) => at("key", key),
            Err(Denied::Sort(option)) => option.to_owned(),
            Err(Denied::AllKeys) => "all keys".to_owned(),
            Err(Denied::Channel(channel)) => at("channel", channel),
        };
        assert_eq!(found, *expected, "{rules}: {line}");
    }
}

#[test]
fn sync_needs_read_access_to_all_keys() {
    check("+sync %R~*", &[("sync", "ok")]);
    check("+@all ~app:* %W~*", &[("sync", "all keys")]);
    check("+@all -@dangerous ~*", &[("sync", "command")]);
}

#[test]
fn commands_by_name_category_and_first_argument() {
    check("allkeys", &[("get k", "command"), ("ping", "command"), ("auth x", "ok"), ("hello", "ok")]);
    check("allkeys +get", &[("get k", "ok"), ("set k v", "command")]);
    check("allkeys +@all -@write +set", &[("get k", "ok"), ("set k v", "ok"), ("del k", "command")]);
    check("+@all -client|kill", &[("client id", "ok"), ("client kill x", "command")]);
    check("+client -client|kill", &[("client id", "ok"), ("client kill x", "command")]);
    check("+client|id", &[("client id", "ok"), ("client list", "command")]);
    check("+client|id -client", &[("client id", "command")]);
    check("+select|0", &[("select 0", "ok"), ("select 1", "command")]);
    check("+select|0 -select", &[("select 0", "command")]);
    check("+@connection nocommands", &[("ping", "command")]);
}

#[test]
fn keys_by_pattern_and_use() {
    let rules = "+@all ~rw* %R~r* %W~w*";
    check(rules, &[("get r1", "ok"), ("get w1", "key w1"), ("set w1 v", "ok"), ("set w1 v get", "key w1")]);
    check(rules, &[("set rw v get", "ok"), ("copy r1 w1", "ok"), ("copy w1 r1", "key w1"), ("del r1", "key r1")]);
    check(rules, &[("exists r1 w1", "ok"), ("exists x", "key x"), ("bitfield r1 get u4 0", "ok")]);
    check(rules, &[("bitfield r1 get u4 0 set u4 0 1", "key r1"), ("mset w1 a x b", "key x"), ("ping", "ok")]);
    check(rules, &[("eval s 1 r1", "key r1"), ("eval s 1 rw1", "ok"), ("eval s 0 x", "ok"), ("eval s 9 x", "ok")]);
    check("+@all ~a resetkeys ~b", &[("get a", "key a"), ("get b", "ok")]);
    check("+@all %R~a %W~a", &[("set a v get", "ok")]);
}

#[test]
fn whichever_destination_counts_is_allowed() {
    let rules = "+@all %R~r* %W~w*";
    check(rules, &[("sort r store w", "ok"), ("sort r store r", "key r"), ("sort r store", "key r")]);
    check(rules, &[("sort r store w store r1", "key r1"), ("sort r store r1 store w", "key r1")]);
    check(rules, &[("sort r store r1 by store asc", "key r1")]);
    check(rules, &[("georadius r 1 2 3 m store w storedist r1", "key r1"), ("georadius r 1 2 3 m", "ok")]);
}

#[test]
fn sort_reads_other_keys_only_for_who_may_read_all() {
    check("+@all ~l ~v*", &[("sort l by v*", "BY"), ("sort l get v*", "GET"), ("sort l by nosort", "ok")]);
    check("+@all ~l %W~*", &[("sort l limit 0 1 get v*", "GET")]);
    check("+@all ~l %R~*", &[("sort l by v* get v*", "ok")]);
}

#[test]
fn channels_by_pattern() {
    let rules = "+@all ~* &news.* &exact";
    check(
        rules,
        &[("publish news.a m", "ok"), ("spublish b m", "channel b"), ("subscribe exact news.x b", "channel b")],
    );
    check(rules, &[("psubscribe news.*", "ok"), ("psubscribe news.a*", "channel news.a*"), ("unsubscribe b", "ok")]);
    check("+@all ~*", &[("publish a m", "channel a")]);
    check("+@all ~* allchannels", &[("psubscribe *", "ok")]);
}

#[test]
fn selectors_do_not_add_up() {
    let rules = "+mget ~key (+mget ~key ~other) (%W~w +@all)";
    check(rules, &[("mget key other", "ok"), ("mget other x", "key x"), ("mget key other x", "key x")]);
    check(rules, &[("set w v", "ok"), ("copy key w", "key key"), ("ping", "ok")]);
    check(&format!("{rules} clearselectors"), &[("mget key other", "key other")]);
}

#[test]
fn passwords_are_known_by_their_hash() {
    let admits = |rules: &str, password: &str| user(rules).admits(password.as_bytes());
    assert!(!admits(">a", "a"), "new users are off");
    assert!(admits("on >a >b", "a") && admits("on >a >b", "b") && !admits("on >a >b", "c"));
    assert!(!admits("on >a <a", "a") && !admits("on", ""));
    assert!(admits("on nopass", "x") && !admits("on nopass >a", "x") && !admits("on nopass resetpass", "x"));
    assert!(!admits("on >a reset on", "a"));
    let described = String::from_utf8(user("on >a").describe()).unwrap();
    assert!(described.contains("#ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"), "{described}");
}

#[test]
fn users_are_described_by_the_rules_that_make_them() {
    let check = |rules: &str, expected: &str| {
        let described = String::from_utf8(user(rules).describe()).unwrap();
        assert_eq!(described, expected, "{rules}");
        assert_eq!(String::from_utf8(user(&described).describe()).unwrap(), expected, "it makes itself");
    };
    check("", "off sanitize-payload resetchannels -@all");
    check("on nopass allkeys &* +@all", "on nopass sanitize-payload ~* &* +@all");
    check("%R~a %W~b %RW~c &d", "off sanitize-payload %R~a %W~b ~c resetchannels &d -@all");
    check("+@ALL -@Write +GET +client|id", "off sanitize-payload resetchannels +@all -@write +get +client|id");
    check("+memory|doctor +memory", "off sanitize-payload resetchannels -@all +memory");
    check(
        "+@all -memory|doctor -memory +memory|usage",
        "off sanitize-payload resetchannels +@all -memory +memory|usage",
    );
    check("-get +get", "off sanitize-payload resetchannels -@all +get");
    check(
        "(~a +get ) ( &b )",
        "off sanitize-payload resetchannels -@all (~a resetchannels -@all +get) (resetchannels &b -@all)",
    );
}

#[test]
fn words_that_are_no_rules_change_nothing() {
    let check = |rules: &str, expected: &str| assert_eq!(users(rules).unwrap_err().to_string(), expected, "{rules}");
    let modifier = |word: &str, why: &str| format!("ERR Error in ACL SETUSER modifier '{word}': {why}");
    let unknown = "Unknown command or category name in ACL";
    for word in ["+nope", "-@nope", "+get|a|b", "-get|a", "+config|nope", "-select|0"] {
        check(word, &modifier(word, unknown));
    }
    for word in ["nonsense", ")", "%~a", "%X~a", "%RR~a", "%a", "+select|"] {
        check(word, &modifier(word, "Syntax error"));
    }
    check("+config|get|x", &modifier("+config|get|x", "Allowing first-arg of a subcommand is not supported"));
    check("<a", &modifier("<a", "The password you are trying to remove from the user does not exist"));
    assert!(users("#abc").unwrap_err().to_string().ends_with("only lowercase hexadecimal characters"));
    assert!(users("~* ~a").unwrap_err().to_string().ends_with("start with an empty list of patterns"));
    assert!(users("(&* &a)").unwrap_err().to_string().ends_with("start with an empty list of channels"));
    check("on (~a +get", "ERR Unmatched parenthesis in acl selector starting at '(~a'.");
    check("on ) (", "ERR Unmatched parenthesis in acl selector starting at '('.");
}

#[test]
fn all_users_are_one_versioned_value() {
    let mut users = users("on >a ~k (+get %R~x) +@read").unwrap();
    assert_eq!(users.set(&Bytes::from_static(b"a b"), &[]), Err(Refused::Name));
    users.set(&Bytes::from_static(b"v"), &[]).unwrap();
    assert_eq!((users.version(), users.get(b"v").unwrap().created), (2, 2));
    assert_eq!(Users::decode(&users.encode()), Ok(users.clone()));
    assert_eq!(Users::peek_version(&users.encode()), Ok(2));
    assert_eq!(users.delete(&words("u default")), Err(Refused::DefaultUser));
    assert_eq!(users.delete(&words("v nobody")), Ok(1));
    assert_eq!((users.version(), users.delete(&words("v"))), (3, Ok(0)));
    let large = words(&format!("~{}", "x".repeat(1 << 20)));
    assert_eq!(users.set(&Bytes::from_static(b"u"), &large), Err(Refused::TooMany));
    assert_eq!(users.version(), 3);
}

/// What is written is read back as it was, by whatever rules it came about.
fn check_written(users: &Users, rules: &[Bytes]) {
    assert_eq!(Users::decode(&users.encode()).as_ref(), Ok(users), "{rules:?}");
}

#[test]
fn rules_that_replace_others_are_read_back() {
    let check = |steps: &[&str], expected: &str| {
        let mut users = Users::default();
        for step in steps {
            users.set(&Bytes::from_static(b"u"), &words(step)).unwrap();
            check_written(&users, &words(step));
        }
        assert_eq!(String::from_utf8(users.get(b"u").unwrap().describe()).unwrap(), expected, "{steps:?}");
    };
    check(&["%R~* %W~app:*", "%W~*"], "off sanitize-payload ~* resetchannels -@all");
    check(&["%RW~*"], "off sanitize-payload ~* resetchannels -@all");
    check(&["+@all -get", "+get"], "off sanitize-payload resetchannels +@all +get");
    check(&["+select|0 +select|1 +select|0"], "off sanitize-payload resetchannels -@all +select|1 +select|0");
    let one_word = [Bytes::from_static(b"+select|0 x")];
    let refused = Users::default().set(&Bytes::from_static(b"u"), &one_word).unwrap_err();
    assert_eq!(refused.to_string(), "ERR Error in ACL SETUSER modifier '+select|0 x': Syntax error");
}

#[test]
fn whatever_is_accepted_is_read_back() {
    const SIGNS: [&str; 14] = ["~", "%R~", "%W~", "%RW~", "&", "+", "-", "+@", "-@", "+select|", ">", "<", "#", ""];
    const RESTS: &str = "*,a*,A*,a b,\x0b,0,1,x),(x,,get,select,client,client|id,read,write,all,on,nopass,reset,\
                         resetkeys,allkeys,resetchannels,clearselectors";
    let rests: Vec<&str> = RESTS.split(',').collect();
    let mut rng = Rng::new(1);
    let mut pick = |words: &[&'static str]| words[rng.below(words.len() as u64) as usize];
    let (mut accepted, mut users) = (0, Users::default());
    for round in 0..4_000 {
        let mut rule = [pick(&SIGNS), pick(&rests)].concat();
        if round % 4 == 0 {
            rule = format!("({rule} {}{})", pick(&SIGNS), pick(&rests));
        }
        let rules = [Bytes::from(rule)];
        match users.set(&Bytes::from_static(b"u"), &rules) {
            Ok(()) => accepted += 1,
            Err(why) => assert_ne!(why, Refused::Unwritable, "{rules:?}"),
        }
        check_written(&users, &rules);
        if round % 20 == 0 {
            users = Users::default();
        }
    }
    assert!(accepted > 1_000, "{accepted}");
}

#[test]
fn golden_bytes() {
    let mut users = Users::default();
    users.set(&Bytes::from_static(b"u"), &words("on ~k +get")).unwrap();
    let bytes = users.encode();
    let rules = |rules: &[&str]| {
        let each = rules.iter().flat_map(|r| [&[r.len() as u8], r.as_bytes()].concat());
        std::iter::once(rules.len() as u8).chain(each).collect::<Vec<u8>>()
    };
    let expected = [
        &[1, 1, 0, 0, 0, 0, 0, 0, 0, 2, 7][..],
        DEFAULT_USER,
        &[0; 8],
        &rules(&["on", "nopass", "sanitize-payload", "~*", "&*", "+@all"]),
        &[1, b'u', 1, 0, 0, 0, 0, 0, 0, 0],
        &rules(&["on", "sanitize-payload", "~k", "resetchannels", "-@all", "+get"]),
    ];
    assert_eq!(bytes, expected.concat());
    for cut in 0..bytes.len() {
        assert!(Users::decode(&bytes.slice(..cut)).is_err(), "cut at {cut}");
    }
}

#[test]
fn commands_of_a_later_version_are_kept_and_mean_nothing() {
    let mut bytes = users("+get").unwrap().encode().to_vec();
    let at = bytes.windows(4).rposition(|w| w == b"+get").unwrap();
    bytes[at..at + 4].copy_from_slice(b"+got");
    let users = Users::decode(&bytes.into()).unwrap();
    let user = users.get(b"u").unwrap();
    assert_eq!(user.root().commands(), "-@all +got");
    assert_eq!(user.check(lookup(b"get").unwrap(), &words("get k")), Err(Denied::Command));
}

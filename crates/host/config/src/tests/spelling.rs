//! Values and files as people write and save them.

use super::{accept, check, load_bytes, load_text};
use crate::{Sources, explain};
use std::path::Path;
use std::time::Duration;

const INFORMAL: [(&str, &str); 11] = [
    ("listen.redis", "localhost:6380"),
    ("listen.redis_cluster", "7380"),
    ("listen.http", ":9380"),
    ("limits.memory.cache", "512mb"),
    ("limits.memory.block_cache", "1GB"),
    ("limits.memory.active_table", "64Mi"),
    ("limits.log.max", "1.5GiB"),
    ("timeouts.request", "6sec"),
    ("timeouts.drain", "1m30s"),
    ("timeouts.token", "20d"),
    ("log.level", "WARNING"),
];

#[test]
fn every_source_reads_informal_values_alike() {
    let file: String = INFORMAL.iter().map(|(key, value)| format!("{key} = \"{value}\"\n")).collect();
    let config = accept(&file);
    let listen = [config.listen.redis, config.listen.redis_cluster, config.listen.http].map(|a| a.to_string());
    assert_eq!(listen, ["127.0.0.1:6380", "127.0.0.1:7380", "127.0.0.1:9380"]);
    let memory = config.limits.memory;
    assert_eq!((memory.cache_bytes, memory.block_cache_bytes), (Some(512_000_000), 1_000_000_000));
    assert_eq!((memory.active_table_bytes, config.limits.log.max_log_bytes), (64 << 20, 3 << 29));
    let timeouts = [config.timeouts.request, config.timeouts.drain, config.timeouts.token];
    assert_eq!(timeouts, [6, 90, 20 * 86_400].map(Duration::from_secs));
    assert_eq!((config.log.level, config.warnings.len()), (tracing::Level::WARN, 0));

    assert_eq!(load_text("", &[], &INFORMAL).unwrap(), config);
    // As an environment file with quotes and Windows line ends passes them on.
    let variables = INFORMAL.map(|(key, value)| (crate::settings::variable(key), format!("\"{value}\"\r")));
    let variables: Vec<_> = variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(load_text("", &variables, &[]).unwrap(), config);
}

#[test]
fn doubtful_sizes_are_named() {
    check(
        "[limits.memory]\ncache = 512\nblock_cache = \"1mb\"",
        r#"
polder.toml:2: `limits.memory.cache`: "512" has no unit
    write "auto" or a size with its unit (B, MB, MiB, GB, GiB, …) from "0B" to "1TiB"
polder.toml:3: `limits.memory.block_cache`: "1mb" (1000000 bytes) is below the minimum
    write "auto" or a size with its unit (B, MB, MiB, GB, GiB, …) from "1MiB" to "1TiB"
2 configuration errors
"#,
    );
    assert_eq!(accept("limits.memory.cache = 1_073_741_824").limits.memory.cache_bytes, Some(1 << 30));
    let warnings = accept("namespaces.default.maxmemory = \"2gb\"\nnamespaces.cluster.maxmemory = \"2GiB\"").warnings;
    assert!(matches!(&warnings[..], [one] if one.contains("\"2gb\" is 2000000000 bytes")), "{warnings:?}");
}

#[test]
fn encodings_and_line_ends_change_nothing() {
    let text = "# Zürich\nnode = 2\n[raft]\ntick = \"20ms\"\n";
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for bytes in [
        marked.clone().into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        utf16(&marked, u16::to_le_bytes),
        utf16(&marked, u16::to_be_bytes),
        utf16(text, u16::to_le_bytes),
        utf16(text, u16::to_be_bytes),
    ] {
        assert_eq!(load_bytes(&bytes, &[], &[]), Ok(accept(text)), "{bytes:x?}");
    }
    let latin1 = load_bytes(b"node = 2\n# Z\xfcrich\n", &[], &[]).unwrap_err();
    assert!(
        latin1.starts_with("polder.toml:2: is not text in UTF-8 or UTF-16\n    save the file as UTF-8"),
        "{latin1}"
    );
}

#[test]
fn syntax_errors_name_their_cause() {
    for (line, remedy) in [
        ("cluster = “orders”", "replace typographic quotes such as “ (U+201C)"),
        ("\u{a0}node = 2", "replace the special space U+00A0"),
        ("node = 2\u{200b}", "remove the invisible character U+200B"),
        ("```toml", "Markdown code fence"),
        ("; a comment", "begin a comment with #"),
        ("data_dir = \"C:\\polder\"", "in single quotes"),
        ("limits.memory.cache = 512mb # plenty", "limits.memory.cache = \"512mb\""),
        ("listen.redis = 127.0.0.1:6379", "listen.redis = \"127.0.0.1:6379\""),
    ] {
        let errors = load_text(line, &[], &[]).unwrap_err();
        assert!(errors.contains(remedy) && errors.ends_with("1 configuration error"), "{line}: {errors}");
    }
}

#[test]
fn messages_hold_neither_secrets_nor_control_characters() {
    let file = "\"\\u001b[2J\" = 1\n[join]\ntoken = 7.orders.hunter2\naddress = \"redis://:hunter2@n1\"";
    let errors = load_text(file, &[], &[]).unwrap_err();
    assert!(errors.ends_with("3 configuration errors"), "{errors}");
    assert!(!errors.contains("hunter2") && !errors.contains('\x1b'), "{errors}");
}

#[test]
fn a_tilde_is_expanded_or_refused() {
    let home = tempfile::tempdir().unwrap();
    let environment = [("HOME", home.path().to_str().unwrap())];
    let data_dir = |path, environment| load_text("", environment, &[("data_dir", path)]).map(|config| config.data_dir);
    assert_eq!(data_dir("~/polder", &environment), Ok(home.path().join("polder")));
    assert_eq!(data_dir("a/~/b", &environment).unwrap(), Path::new("a/~/b"));
    assert!(data_dir("~/polder", &[]).unwrap_err().contains("HOME is not set"));
    assert!(data_dir("~ann/polder", &environment).unwrap_err().contains("`~name`, which is not expanded"));
    assert!(data_dir("$HOME/polder", &environment).unwrap_err().contains("a variable, which is not expanded"));
    assert!(data_dir("polder\r", &environment).unwrap_err().contains("blanks or quotes around it"));
}

#[test]
fn effective_values_give_the_same_configuration() {
    let others = [
        ("peers.1.host", "localhost"),
        ("zone", "a"),
        ("data_dir", "a \"b\"\\\u{1b}c"),
        ("placement.split_above", "1MiB"),
        ("http.allowed_hosts", "a.example,*.b.example"),
    ];
    let overrides = INFORMAL.iter().chain(&others).map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let (config, effective) = explain(&Sources { overrides, ..Sources::default() }).unwrap();
    assert_eq!(accept(&effective), config);
}

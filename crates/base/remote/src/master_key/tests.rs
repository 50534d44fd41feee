use super::*;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

const HEX: &str = "fbff02030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e0a";

fn key_bytes() -> [u8; 32] {
    std::array::from_fn(|at| u8::from_str_radix(&HEX[2 * at..2 * at + 2], 16).unwrap())
}

#[test]
fn a_key_file_is_read_as_people_make_it() {
    let key = key_bytes();
    let utf16 = format!("\u{feff}{HEX}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let forms: [Vec<u8>; 10] = [
        key.to_vec(),
        [&key[..], b"\n"].concat(),
        HEX.into(),
        format!("\u{feff}{} \r\n\r\n", HEX.to_uppercase()).into(),
        format!("{}\n{}\n", &HEX[..60], &HEX[60..]).into(),
        format!("# production\n\"0x{HEX}\"\n").into(),
        format!("{}\n", STANDARD.encode(key)).into(),
        URL_SAFE_NO_PAD.encode(key).into(),
        format!("\t{HEX}\r").into(),
        utf16,
    ];
    for form in forms {
        assert_eq!(file::parse(&form), Ok(key), "{form:?}");
    }
}

#[test]
fn what_is_no_key_is_refused_with_its_cause() {
    let refusal = |content: &[u8]| file::parse(content).unwrap_err();
    assert_eq!(refusal(b"\n"), "is empty");
    assert_eq!(refusal(&HEX.as_bytes()[..32]), "holds 32 hexadecimal digits");
    assert_eq!(refusal(STANDARD.encode([200; 24]).as_bytes()), "holds 24 bytes in base64");
    assert_eq!(refusal(b"correct horse battery staple 12!"), "is neither hexadecimal nor base64");
    assert_eq!(refusal(&[0x80; 16]), "holds 16 raw bytes");
    assert_eq!(refusal(b"-----BEGIN PRIVATE KEY-----\n"), "is a PEM file");
}

#[test]
fn a_file_key_is_named_by_its_content_and_opens_only_what_it_wrapped() {
    let folder = tempfile::tempdir().unwrap();
    let [first, copy, other] = ["first", "copy", "other"].map(|name| folder.path().join(name));
    let name = create_file(&first).unwrap();
    assert!(create_file(&first).unwrap_err().contains("never overwritten"));
    create_file(&other).unwrap();
    std::fs::copy(&first, &copy).unwrap();
    let [first, copy, other] = [first, copy, other].map(|path| open(path.to_str().unwrap()).unwrap());
    assert_eq!([first.name(), copy.name()], [name.clone(), name]);
    let wrapped = first.wrap(&[9; 32]).unwrap();
    assert_eq!(copy.unwrap(&wrapped), Ok([9; 32]));
    assert!(matches!(other.unwrap(&wrapped), Err(KeyError::Wrong(_))));
    assert!(matches!(first.unwrap(b"vault:v1:x"), Err(KeyError::Wrong(_))));
}

#[test]
fn a_url_with_a_secret_is_refused_without_repeating_it() {
    for url in [HEX, "vault:https://v/transit/k?token=fbff", "vault:https://u:fbff@v/transit/k", "awskms:k?secret=fbff"]
    {
        assert!(!check(url).unwrap_err().contains("fbff"), "{url}");
    }
    assert!(check("gcpkms://projects/p").unwrap_err().contains("not a kind of master key"));
    assert!(check("vault:https://v:8200/polder").unwrap_err().contains("no mount and key"));
}

#[test]
fn paths_in_a_url_are_resolved() {
    let resolved = |url| resolve_paths(url, |path| Path::new("/etc/a b").join(path));
    assert_eq!(resolved("master.key"), "file:/etc/a b/master.key");
    assert_eq!(resolved("file:///run/master.key"), "file:/run/master.key");
    assert_eq!(
        resolved("vault:http://v/t/k?token_file=t&namespace=n"),
        "vault:http://v/t/k?token_file=/etc/a+b/t&namespace=n"
    );
}

/// Serves one of `answers` per connection. Returns its address, and the heads of the requests.
fn serve(answers: Vec<(u16, String)>) -> (String, std::thread::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let answer = move |(status, body): (u16, String)| {
        let (mut stream, mut head) = (BufReader::new(listener.accept().unwrap().0), String::new());
        while stream.read_line(&mut head).unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        stream.read_exact(&mut vec![0; length.parse().unwrap()]).unwrap();
        let length = body.len();
        write!(stream.get_mut(), "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
            .unwrap();
        head
    };
    (address, std::thread::spawn(move || answers.into_iter().map(answer).collect()))
}

#[test]
fn a_sealed_vault_is_asked_again_and_a_refusal_is_final() {
    let error = |text: &str| format!(r#"{{"errors":["{text}"]}}"#);
    let (address, server) = serve(vec![
        (503, error("Vault is sealed")),
        (200, format!(r#"{{"data":{{"plaintext":"{}"}}}}"#, STANDARD.encode([9; 32]))),
        (400, error("cipher: message authentication failed")),
        (403, error("permission denied")),
    ]);
    let mut token = tempfile::NamedTempFile::new().unwrap();
    token.write_all("\u{feff}hvs.secret\r\n".as_bytes()).unwrap();
    let key = open(&format!("vault:{address}/v1/a/b/keys/k?token_file={}", token.path().display())).unwrap();
    assert_eq!(key.unwrap(b"vault:v1:x"), Ok([9; 32]));
    assert!(matches!(key.unwrap(b"vault:v1:x"), Err(KeyError::Wrong(_))));
    let refusal = KeyError::Unavailable("vault:a/b/k: Vault answered 403 permission denied".into());
    assert_eq!(key.unwrap(b"vault:v1:x"), Err(refusal));
    let head = &server.join().unwrap()[0];
    assert!(head.starts_with("POST /v1/a/b/decrypt/k ") && head.contains("x-vault-token: hvs.secret\r\n"));
}

//! These tests only inspect builders: nothing is sent.

use super::profile::section;
use super::*;

const CREDENTIALS: &str = "[default]\naws_access_key_id=FILE\naws_secret_access_key=s\n[half]\naws_access_key_id=H";
const CONFIG: &str = "[default]\nregion=eu-north-1\nservices=own\n[services own]\ns3 =\n  endpoint_url = http://127.0.0.1:3\n\
                      [profile assumes]\nrole_arn=arn:aws:iam::1:role/r\nsource_profile=default";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "VARIABLE"), ("AWS_SECRET_ACCESS_KEY", "s")];

/// The library's values of `names`, in a home with both shared files.
fn resolve<const N: usize>(query: &str, variables: &[(&str, &str)], names: [&str; N]) -> Result<[String; N], String> {
    let home = tempfile::tempdir().unwrap();
    let folder = home.path().join(".aws");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("credentials"), CREDENTIALS).unwrap();
    std::fs::write(folder.join("config"), CONFIG).unwrap();
    let query = Query::parse(&query.replace('~', folder.to_str().unwrap()), OPTIONS)?;
    let environment = Environment::of([("HOME", home.path().to_str().unwrap())].iter().chain(variables).copied());
    let builder = Aws::new(query, environment)?.s3(&Http::new(None, Duration::ZERO)?)?;
    Ok(names.map(|name| builder.get_config_value(&name.parse().unwrap()).unwrap_or_default()))
}

#[test]
fn a_query_names_options_and_no_secret() {
    let parse = |text| Query::parse(text, OPTIONS);
    let query = parse("endpoint=http://127.0.0.1:9000/&region=eu-west-1").unwrap();
    assert_eq!([query.endpoint.unwrap(), query.region.unwrap()], ["http://127.0.0.1:9000", "eu-west-1"]);
    assert!(parse("endpoint=minio:9000").unwrap_err().contains("https://"));
    assert!(parse("regoin=x").unwrap_err().contains("unknown option regoin"));
    let error = parse("AWS_SECRET_ACCESS_KEY=hunter2").unwrap_err();
    assert!(error.contains("credentials=FILE") && !error.contains("hunter2"));
}

#[test]
fn a_credentials_file_is_read_as_people_save_it() {
    let text = "[default]\r\naws_access_key_id=A \r\n# aws_access_key_id=C\r\n[ ops ]\r\n AWS_ACCESS_KEY_ID = \"B\"";
    assert_eq!(section(text, "default")["aws_access_key_id"], "A");
    assert_eq!(section(text, "ops")["aws_access_key_id"], "B");
    assert!(section(text, "other").is_empty());
    assert_eq!(section("[ops] ; ours\nkey = a#b;c  # checked", "ops")["key"], "a#b;c");
}

#[test]
fn each_setting_is_looked_up_by_itself() {
    let names = ["access_key_id", "token", "endpoint", "region", "server_side_encryption"];
    assert_eq!(resolve("", &[], names).unwrap(), ["FILE", "", "http://127.0.0.1:3", "eu-north-1", ""]);
    let others = [
        ("AWS_SESSION_TOKEN", "t"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:2"),
        ("AWS_REGION", "eu-west-1"),
        ("AWS_SERVER_SIDE_ENCRYPTION", "AES256"),
    ];
    let all = [&KEYS[..], &others].concat();
    assert_eq!(resolve("", &all, names).unwrap(), ["VARIABLE", "t", "http://127.0.0.1:2", "eu-west-1", "AES256"]);
    for query in ["credentials=~/credentials", "profile=default"] {
        assert_eq!(resolve(query, &all, names).unwrap(), ["FILE", "", "http://127.0.0.1:2", "eu-west-1", "AES256"]);
    }
    let named = resolve("endpoint=http://127.0.0.1:4&region=r", &all, ["endpoint", "aws_endpoint_url_s3", "region"]);
    assert_eq!(named.unwrap(), ["http://127.0.0.1:4", "", "r"]);
}

#[test]
fn only_uploads_to_aws_carry_a_checksum_by_default() {
    let checksum = |variables| resolve("", variables, ["checksum_algorithm"]).unwrap();
    assert_eq!(checksum(&[("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")]), ["sha256"]);
    assert_eq!(checksum(&[]), [""]);
}

#[test]
fn a_half_set_source_is_an_error() {
    for (set, missing) in [
        ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
        ("AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID"),
        ("AWS_SESSION_TOKEN", "AWS_ACCESS_KEY_ID"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
        ("AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    ] {
        let error = resolve("", &[("HOME", "/nonexistent"), (set, "x"), (missing, " ")], []).unwrap_err();
        assert!(error.starts_with(&format!("{set} is set, but {missing} is not")), "{error}");
    }
    assert!(resolve("profile=half", &KEYS, []).unwrap_err().contains("no valid aws_secret_access_key under [half]"));
    assert!(resolve("", &[("AWS_PROFILE", "absent")], []).unwrap_err().contains("under [absent]"));
    assert!(resolve("profile=assumes", &[], []).unwrap_err().contains("role_arn, which is not supported"));
}

#[test]
fn regions_in_china_have_hosts_of_their_own() {
    let hosts = |query| {
        resolve(query, &[("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")], ["endpoint", "aws_endpoint_url_sts"])
    };
    let china = ["https://s3.cn-north-1.amazonaws.com.cn", "https://sts.cn-north-1.amazonaws.com.cn"];
    assert_eq!(hosts("region=cn-north-1").unwrap(), china);
    assert_eq!(hosts("region=eu-west-1").unwrap(), ["", "https://sts.eu-west-1.amazonaws.com"]);
    assert_eq!(hosts("region=cn-north-1&endpoint=http://127.0.0.1:1").unwrap()[0], "http://127.0.0.1:1");
}

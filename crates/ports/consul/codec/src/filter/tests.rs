use super::{Filter, shape};
use serde_json::json;

#[test]
fn expressions_are_evaluated() {
    let entry = json!({
        "Node": {"Node": "host-1", "Meta": null},
        "Service": {"Tags": ["a", "b c"], "Port": 80, "Meta": {"env": "prod", "a.b": "x"}, "EnableTagOverride": false},
        "Checks": [{"Status": "passing"}, {"Status": "warning"}],
    });
    for (text, expected) in [
        ("Service.Port == 80 and Service.EnableTagOverride == false", true),
        (r#"Service.Port != "80""#, false),
        (r#"a in Service.Tags and "b c" in Service.Tags and b not in Service.Tags"#, true),
        ("Service.Meta contains env and Node.Node contains `st-`", true),
        (r#"Service.Meta["a.b"] == x"#, true),
        ("Service.Meta.absent == x", false),
        ("Service.Meta.absent != x and Node.Meta is empty and Service.Tags is not empty", true),
        (r#"Node.Node matches "^host-\\d$" and Node.Node not matches `^\d`"#, true),
        ("Checks.Status == passing and Checks.Status != passing", true),
        ("not Checks.Status == warning", false),
        ("Service.Port == 80 or Service.Port == 1 and Service.Port == 2", true),
        ("(Service.Port == 80 or Service.Port == 1) and Service.Port == 2", false),
    ] {
        assert_eq!(Filter::parse(text, &shape::HEALTH).unwrap().accepts(&entry, &|| false), expected, "{text}");
    }
}

#[test]
fn errors_name_their_cause() {
    for (text, cause) in [
        ("Service.Prot == 1", "Selector \"Service.Prot\" is not valid"),
        ("Service.Port == x", "not an integer"),
        ("Service.Tags == a", "Invalid match operator"),
        ("Node.Node = a", "unexpected character"),
        ("Node.Node == \"a", "has no end"),
        ("(Node.Node == a", "expected `)`"),
        ("Node.Node == a b", "`and`, `or` or the end"),
        ("Node.Node matches `(`", "unclosed group"),
        ("Node.Node matches `(a{999}){999}`", "size limit"),
        (&"(".repeat(5000), "nested"),
        (&"not ".repeat(2000), "nested"),
        (&["Node.ID == a"; 200].join(" or "), "comparisons"),
        (&["Node.ID matches a"; 9].join(" or "), "regular expressions"),
        (&"a".repeat(9000), "longer"),
    ] {
        let error = Filter::parse(text, &shape::HEALTH).err().unwrap();
        assert!(error.message.contains(cause), "{}", error.message);
    }
}

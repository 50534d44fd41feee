use super::*;

/// The prices as `name=price` and the currency, or the error.
fn read(text: &str) -> String {
    let (sheet, currency) = match read_sheet(text) {
        Ok(read) => read,
        Err(why) => return why,
    };
    let prices = sheet.0.iter().map(|(resource, price)| format!("{}={price}", resource.name()));
    prices.chain(currency).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_forms_of_spreadsheets_give_the_same_prices() {
    for text in [
        "resource,price\nrequests,0.2\nnode,1250",
        "\u{feff}Prices 2026;;\r\n;;\r\nResource;Price;Unit\r\nRequests;0,20;per million\r\nNode;1.250;month\r\n;;\r\n",
        "Item,Unit price\nrequests,0.2\nnode,1250\nTotal,1250.2",
        "sep=;\nprice;note;resource\n2E-01;cheap;requests\n1 250,00;;node\n",
        "resource\tprice\rrequests\t0.20\rnode\t1,250.00\r",
        "# list prices\n\"resource\", \"price\"\n\nrequests,\"0,2\"\nnode, 1'250\n",
    ] {
        assert_eq!(read(text), "requests=0.20 node=1250.00", "{text:?}");
    }
}

#[test]
fn the_currency_may_stand_in_a_cell_a_column_or_the_header() {
    for text in [
        "resource;price\ncpu;3 €",
        "resource,price,currency\ncpu,3,eur",
        "resource,Price (EUR)\ncpu,3",
        "resource,Price (€)\ncpu,3",
        "resource,Unit price [€]\ncpu,3",
    ] {
        assert_eq!(read(text), "cpu=3.00 EUR", "{text:?}");
    }
}

#[test]
fn errors_name_the_line_and_the_value() {
    for (text, cause) in [
        ("", "no header"),
        ("resource,price\n", "no prices"),
        ("resource,price\n\n\ncpu,-1", "line 4: \"-1\" is negative"),
        ("resource,price\ncpu,1e30", "is too large"),
        ("resource,price\ncpu,NaN", "is not a number"),
        ("resource,price\ncpu,5%", "is not a number"),
        ("resource,price\ncpu,", "is not a number"),
        ("resource,price\ncpu,0.0000001", "six decimal places"),
        ("resource;price\ncpu;1.234", "line 2: \"1.234\" is ambiguous; write 1234 or 1.2340"),
        ("resource,price\ncpu,\"1,234\"", "is ambiguous"),
        ("resource,price,note\ncpu,0,20", "split into two cells"),
        ("resource,price\ncpu,0,20 EUR", "more cells"),
        ("resource,price\nram,1", "line 2: \"ram\" is not a resource"),
        ("resource,price\ncpu,1\nCPU,2", "line 3: cpu has a price already"),
        ("resource,price,unit\nstorage,1,TB-month", "priced per GiB-month"),
        ("resource,price,units\nnode,0.1,hour", "priced per month"),
        ("resource,price,Basis\nnode,0.1,USD per hour", "priced per month"),
        ("resource,price,unit,period\nstorage,1,GiB-month,hourly", "priced per GiB-month"),
        ("resource,price (EUR)\ncpu,$0.20", "mixes the currencies EUR and $"),
        ("resource,Unit price ($)\ncpu,1 €", "mixes the currencies $ and EUR"),
        ("resource,price,currency\ncpu,$0.20,EUR", "is not in EUR"),
        ("resource,price\ncpu,$0.20 EUR", "in one currency"),
        ("resource,price\ncpu,1 EUR\nnode,£2", "mixes the currencies EUR and GBP"),
    ] {
        assert!(read(text).contains(cause), "{text:?}: {}", read(text));
    }
}

#[test]
fn an_amount_alone_must_be_unambiguous() {
    let value = |text| read_amount(text).map(|(amount, _)| amount.to_string()).ok();
    for text in ["1234.5", "1,234.50", "1.234,50", "1234,500", "EUR 1 234,5"] {
        assert_eq!(value(text).as_deref(), Some("1234.50"), "{text}");
    }
    for text in ["1,234", "1.234", "1.2.3", "12,34.5", "", ".", "(5)", "1-2", "5 Mio", "1000000000001"] {
        assert_eq!(value(text), None, "{text}");
    }
}

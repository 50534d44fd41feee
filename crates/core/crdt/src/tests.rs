use crate::{Amount, Cell, Dot};
use proptest::prelude::*;
use stdx::codec::Reader;

fn merged(a: &Cell, b: &Cell) -> Cell {
    let mut both = a.clone();
    both.merge(b);
    both
}

fn encoded(cell: &Cell) -> Vec<u8> {
    let mut out = Vec::new();
    cell.put(&mut out);
    out
}

proptest! {
    #[test]
    fn cells_form_a_semilattice(steps in prop::collection::vec((0..3_usize, 0..8, 0..9_u64), 0..40)) {
        let mut cells: [Cell; 3] = Default::default();
        for (number, (site, step, n)) in (1..).zip(steps) {
            let (dot, before, other) = (Dot { site: site as u32, number }, cells[site].clone(), cells[n as usize % 3].clone());
            let cell = &mut cells[site];
            match step {
                0 => cell.set_with_deadline(dot, n, n.to_string().into(), n.checked_sub(4)),
                1 | 2 => cell.add(dot, (n as i64 - 4).into()),
                3 => cell.delete_key(dot),
                4 => cell.create_key(dot),
                _ => cell.merge(&other),
            }
            prop_assert_eq!(&merged(&before, cell), &*cell, "every change moves up");
        }
        let [a, b, c] = &cells;
        prop_assert_eq!(merged(a, b), merged(b, a));
        prop_assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
        prop_assert_eq!(&merged(a, a), a);
        prop_assert_eq!(&Cell::read(&mut Reader::new(encoded(a).into())).unwrap(), a);
    }

    #[test]
    fn integers_keep_their_text(n: i64) {
        prop_assert_eq!(Amount::parse(n.to_string().as_bytes()), Some(n.into()));
        prop_assert_eq!(Amount::from(n).to_string(), n.to_string());
    }
}

#[test]
fn amounts_are_decimals_of_17_places() {
    let read = |text: &str| Amount::parse(text.as_bytes()).map(|amount| amount.to_string());
    for (text, shown) in
        [("5.0e3", "5000"), ("-.5", "-0.5"), ("+1.", "1"), ("5e-18", "0.00000000000000001"), ("-0e999", "0")]
    {
        assert_eq!(read(text).as_deref(), Some(shown));
    }
    for text in ["", "-", ".", "1e", "1e19", "1e999", " 1", "inf", "0x1", "--1", "1.2.3"] {
        assert_eq!(read(text), None, "{text}");
    }
}

#[test]
fn the_encoding_is_pinned() {
    let mut cell = Cell::default();
    cell.set_with_deadline(Dot { site: 7, number: 2 }, 9, "v".into(), Some(4));
    cell.add(Dot { site: 8, number: 3 }, Amount(6));
    assert_eq!(encoded(&cell), [1, 7, 4, 9, 1, b'v', 1, 8, 3, 3, 0, 6, 0, 0, 0, 1, 7, 4, 9, 5]);
}

use crate::{Amount, Cell, Dot};
use proptest::prelude::*;
use stdx::codec::Reader;

fn merged(a: &Cell, b: &Cell) -> Cell {
    let mut both = a.clone();
    both.merge(b, |_| false);
    both
}

fn encoded(cell: &Cell) -> Vec<u8> {
    let mut out = Vec::new();
    cell.put(&mut out);
    out
}

proptest! {
    #[test]
    fn cells_form_a_semilattice(steps in prop::collection::vec((0..3_usize, 0..9, 0..9_u64), 0..40)) {
        let mut cells: [Cell; 3] = Default::default();
        for (number, (site, step, n)) in (1..).zip(steps) {
            let (dot, before, other) = (Dot { site: site as u32 / 2, branch: site as u64, number }, cells[site].clone(), cells[n as usize % 3].clone());
            let cell = &mut cells[site];
            match step {
                0 => cell.set_with_deadline(dot, n, n.to_string().into(), n.checked_sub(4)),
                1 | 2 => cell.add(dot, (n as i64 - 4).into(), |_| false),
                3 => cell.delete_key(dot),
                4 => cell.create_key(dot),
                5 => cell.renew_deadline(dot, n, n.checked_sub(4)),
                _ => cell.merge(&other, |_| false),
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
    fn joining_branches_changes_nothing_visible(steps in prop::collection::vec((0..9, 0..9_u64), 0..40)) {
        // Site 1 begins branches, and site 2 only removes.
        let (mut writer, mut remover, mut branch) = (Cell::default(), Cell::default(), 0);
        for (number, (step, n)) in (1..).zip(steps) {
            let dot = Dot { site: 1, branch, number };
            match step {
                0 => writer.set_with_deadline(dot, n, n.to_string().into(), n.checked_sub(4)),
                1..4 => writer.add(dot, (n as i64 - 4).into(), |_| true),
                4 | 5 => branch += 1,
                6 => remover.remove(),
                7 => remover = merged(&remover, &writer),
                _ => writer = merged(&writer, &remover),
            }
        }
        let joined = |cell: &Cell| {
            let mut cell = cell.clone();
            (1..=branch).rev().for_each(|from| cell.join(1, from, 0));
            cell
        };
        let (apart, together) = (merged(&writer, &remover), merged(&joined(&writer), &joined(&remover)));
        prop_assert_eq!((apart.text(), apart.deadline()), (together.text(), together.deadline()));
        prop_assert_eq!(&joined(&apart), &together);
        prop_assert!(together.dots().count() <= 3, "one entry of each kind is left");
        prop_assert_eq!(&Cell::read(&mut Reader::new(encoded(&apart).into())).unwrap(), &apart);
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
fn a_new_value_keeps_its_deadlines_against_a_later_renewal_of_its_predecessor() {
    let (dot, mut old) = (|site, number| Dot { site, branch: 0, number }, Cell::default());
    old.set_with_deadline(dot(1, 1), 10, "old".into(), Some(3_600));
    let [mut replaced, mut renewed, mut renewed_later] = [(); 3].map(|()| old.clone());
    replaced.set_with_deadline(dot(1, 2), 20, "new".into(), None);
    renewed.renew_deadline(dot(3, 1), 40, Some(7_200));
    renewed_later.renew_deadline(dot(2, 1), 50, Some(100));
    assert_eq!(merged(&replaced, &renewed).deadline(), None);
    replaced.renew_deadline(dot(1, 3), 30, Some(60));
    assert_eq!(merged(&replaced, &renewed).deadline(), Some(60));
    assert_eq!(merged(&renewed, &renewed_later).deadline(), Some(100));
}

#[test]
fn the_encoding_is_pinned() {
    let mut cell = Cell::default();
    cell.renew_deadline(Dot { site: 7, branch: 0, number: 2 }, 9, Some(4));
    assert_eq!(encoded(&cell), [&[0, 0, 1, 7, 4, 1][..], &[0xff; 9], &[1, 9, 5]].concat());

    let mut cell = Cell::default();
    cell.set_with_deadline(Dot { site: 7, branch: 0, number: 2 }, 9, "v".into(), Some(4));
    cell.add(Dot { site: 8, branch: 0, number: 3 }, Amount(6), |_| false);
    assert_eq!(encoded(&cell), [1, 7, 4, 9, 1, b'v', 1, 8, 3, 3, 0, 6, 0, 0, 0, 1, 7, 4, 9, 5]);

    let mut cell = Cell::default();
    cell.add(Dot { site: 8, branch: 0, number: 3 }, Amount(6), |_| false);
    cell.add(Dot { site: 8, branch: 5, number: 4 }, Amount(1), |_| true);
    let (first, writer) = ([0, 2, 8, 3, 3, 0, 6, 0, 0, 0], [0x88, 0x80, 0x80, 0x80, 0x10, 5, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(encoded(&cell), [&first[..], &writer, &[3, 4, 0, 7, 0, 0, 0, 3, 0, 6, 0]].concat());
}

#[test]
fn the_deadline_of_a_deletion_is_no_stale_rival() {
    let dot = |site, number| Dot { site, branch: 0, number };
    let (mut set, mut new) = (Cell::default(), Cell::default());
    set.set_with_deadline(dot(1, 1), 5, "old".into(), Some(9));
    new.set_with_deadline(dot(2, 1), 6, "new".into(), None);
    let mut flushed = set.clone();
    flushed.delete_key(dot(1, 2));
    let rivals = |old: &Cell| merged(old, &new).has_rival_deadlines_from([old, &new], |dot| dot.site == 1);
    assert_eq!([rivals(&set), rivals(&flushed)], [true, false]);
}

//! New claims after the volumes were grown.

use super::*;

const FIRST: Size = Size(10 << 30);
const GROWN: Size = Size(200 << 30);

/// Three grown volumes, of which the last has just been replaced by an unbound claim of the first size.
fn replaced() -> World {
    let mut world = World::new(3);
    for claim in world.observed.claims.values_mut() {
        (claim.is_bound, claim.request, claim.capacity) = (true, GROWN, GROWN);
    }
    *world.claim(2) = Claim { request: FIRST, ..Claim::default() };
    world
}

fn bind(world: &mut World, capacity: Size) {
    let claim = world.claim(2);
    (claim.is_bound, claim.capacity) = (true, capacity);
}

#[test]
fn a_new_claim_grows_to_the_largest_once_it_is_bound() {
    let mut world = replaced();
    assert_eq!(world.settle(), [MarkGrowth(2, GROWN), MarkBootstrapped(2)]);
    bind(&mut world, FIRST);
    assert_eq!(world.settle(), [GrowClaim(2, GROWN)]);
    world.rests(Ready, "Ready");
}

#[test]
fn a_volume_that_is_large_enough_is_not_resized() {
    let mut world = replaced();
    world.settle();
    bind(&mut world, Size(1 << 40));
    world.rests(Ready, "Ready");
}

#[test]
fn growing_one_claim_grows_no_older_one() {
    let mut world = replaced();
    bind(&mut world, FIRST);
    world.claim(2).is_bootstrapped = true;
    world.rests(Ready, "Ready");
}

#[test]
fn a_class_that_cannot_expand_holds_up_nothing_else_and_the_size_can_be_kept() {
    let mut world = replaced();
    world.settle();
    bind(&mut world, FIRST);
    world.refused = vec![GrowClaim(2, GROWN)];
    world.observed.bootstrap.was_healthy = false;
    assert_eq!(world.decision().action, Some(RecordHealthy));
    world.apply(&RecordHealthy);
    assert_eq!(world.decision().action, Some(GrowClaim(2, GROWN)));
    world.claim(2).grow_to = None;
    world.rests(Ready, "Ready");
}

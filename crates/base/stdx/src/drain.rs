//! Empties the short queues on the path of a request.

/// Takes the items of `items` in order, and keeps its allocation. For a few items it is cheaper than `drain`, whose guard costs more
/// than they do. The iterator must be run to its end, or the rest stays in reverse order.
#[inline(always)]
pub fn drain_all<T>(items: &mut Vec<T>) -> impl Iterator<Item = T> {
    if items.len() > 1 {
        items.reverse();
    }
    std::iter::from_fn(|| items.pop())
}

#[cfg(test)]
mod tests {
    #[test]
    fn items_keep_their_order_and_the_vector_its_capacity() {
        for count in 0..5 {
            let mut items = Vec::from_iter(0..count);
            assert!(super::drain_all(&mut items).eq(0..count));
            assert!(items.is_empty() && items.capacity() >= count);
        }
    }
}

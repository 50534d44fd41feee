//! The identity of a write.

use stdx::codec::{DecodeError, Put, Reader};

/// The ID of a site.
pub type SiteId = u32;

/// Names a sequence of a site's writes, each of which knows the earlier ones. Writes of two branches merge like those of two sites.
/// Every site begins with branch 0.
pub type BranchId = u64;

/// Identifies a write. The sequence numbers of a branch rise, and start above 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Dot {
    /// The site that wrote.
    pub site: SiteId,
    /// The branch of its history.
    pub branch: BranchId,
    /// Its sequence number there.
    pub number: u64,
}

/// A branch of a site.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Writer {
    pub site: SiteId,
    pub branch: BranchId,
}

/// Added to an encoded site whose entry has the extended form, which names a branch.
const EXTENDED: u64 = 1 << SiteId::BITS;

impl Dot {
    pub(crate) fn writer(self) -> Writer {
        Writer { site: self.site, branch: self.branch }
    }
}

impl Writer {
    pub fn dot(self, number: u64) -> Dot {
        Dot { site: self.site, branch: self.branch, number }
    }

    pub fn put(self, out: &mut Vec<u8>, is_extended: bool) {
        debug_assert!(is_extended || self.branch == 0, "the short form implies branch 0");
        if is_extended {
            out.put_varint(u64::from(self.site) | EXTENDED);
            out.put_u64(self.branch);
        } else {
            out.put_varint(self.site.into());
        }
    }

    /// Also returns whether the entry has the extended form.
    pub fn read(r: &mut Reader) -> Result<(Writer, bool), DecodeError> {
        let site = r.varint()?;
        let is_extended = site & EXTENDED != 0;
        Ok((Writer { site: site as SiteId, branch: if is_extended { r.u64()? } else { 0 } }, is_extended))
    }
}

//! The state of the links between regions, and its file `links.json`.

use super::directory::LINKS;
use crate::admin::Failure;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::{fmt, fs, io};

/// The link between two regions, in both directions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub regions: [String; 2],
    pub cut: bool,
    pub round_trip_ms: u16,
}

impl Link {
    /// Whether each of these regions is one of its ends.
    pub fn touches(&self, regions: &[String]) -> bool {
        regions.iter().all(|region| self.regions.contains(region))
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b] = &self.regions;
        if self.cut { write!(f, "{a}–{b} cut") } else { write!(f, "{a}–{b} {} ms", self.round_trip_ms) }
    }
}

/// One link for each pair of regions. Those that the file lacks are up and have no delay.
pub fn read(dir: &Path, regions: &[String]) -> Result<Vec<Link>, Failure> {
    let path = dir.join(LINKS);
    let saved: Vec<Link> = match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(saved) => saved,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            let what = format!("{} cannot be read: {error}", path.display());
            return Err(Failure::failed(format!("{what}\n    delete it to reset all links")));
        }
    };
    let pairs = regions.iter().enumerate().flat_map(|(i, a)| regions[i + 1..].iter().map(|b| [a.clone(), b.clone()]));
    let link = |regions: [String; 2]| {
        let found = saved.iter().find(|link| link.touches(&regions));
        found.cloned().unwrap_or(Link { regions, cut: false, round_trip_ms: 0 })
    };
    Ok(pairs.map(link).collect())
}

/// One line that names the links that are cut or delayed.
pub fn summary(links: &[Link]) -> String {
    let impaired: Vec<_> = links.iter().filter(|l| l.cut || l.round_trip_ms > 0).map(Link::to_string).collect();
    format!("links between regions: {}", if impaired.is_empty() { "all up".to_owned() } else { impaired.join(", ") })
}

//! Approximate counts, as sets: of few elements, an estimate is exact unless two of them share a register.

use super::{Answer, Model, Value, Words, count, sets::Set};
use command::Reply;

impl Model {
    pub(super) fn on_counts(&mut self, name: &str, a: Words<'_>) -> Answer {
        match (name, a) {
            ("pfadd", [key, elements @ ..]) => {
                let (absent, mut counted) = (!self.exists(key), self.counted(key)?);
                let before = counted.len();
                counted.extend(elements.iter().cloned());
                let changed = absent || counted.len() > before;
                self.change(key, Value::Counted(counted));
                Ok(count(usize::from(changed)))
            }
            ("pfcount", keys) => Ok(count(self.counted_together(keys)?.len())),
            ("pfmerge", [to, ..]) => {
                let all = self.counted_together(a)?;
                self.change(to, Value::Counted(all));
                Ok(Reply::OK)
            }
            _ => Err(None),
        }
    }

    fn counted(&mut self, key: &[u8]) -> Result<Set, Option<Reply>> {
        self.value(key, |v| if let Value::Counted(set) = v { Some(set) } else { None }).map(Option::unwrap_or_default)
    }

    fn counted_together(&mut self, keys: Words<'_>) -> Result<Set, Option<Reply>> {
        let each = keys.iter().map(|key| self.counted(key)).collect::<Result<Vec<_>, _>>()?;
        Ok(each.into_iter().flatten().collect())
    }
}

//! Short numbers for names that many nodes share (values of a label, images), with how many nodes have each.

use std::collections::HashMap;
use std::sync::Arc;

#[derive(Default)]
pub struct Names {
    ids: HashMap<Arc<str>, u32>,
    /// By number: the name, and how often it was taken and not given back.
    uses: Vec<(Arc<str>, u32)>,
    free: Vec<u32>,
}

impl Names {
    /// Numbers are below this.
    pub fn limit(&self) -> usize {
        self.uses.len()
    }

    pub fn in_use(&self) -> usize {
        self.ids.len()
    }

    pub fn find(&self, name: &str) -> Option<u32> {
        self.ids.get(name).copied()
    }

    pub fn uses(&self, id: u32) -> u32 {
        self.uses[id as usize].1
    }

    /// One more node has the name.
    pub fn take(&mut self, name: &str) -> u32 {
        if let Some(id) = self.find(name) {
            self.uses[id as usize].1 += 1;
            return id;
        }
        let name: Arc<str> = name.into();
        let id = match self.free.pop() {
            Some(id) => {
                self.uses[id as usize] = (name.clone(), 1);
                id
            }
            None => {
                self.uses.push((name.clone(), 1));
                self.uses.len() as u32 - 1
            }
        };
        self.ids.insert(name, id);
        id
    }

    /// One node less has it; a number that nobody uses is given out again.
    pub fn give_back(&mut self, id: u32) {
        let (name, uses) = &mut self.uses[id as usize];
        *uses -= 1;
        if *uses == 0 {
            self.ids.remove(&**name);
            self.free.push(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back() {
        let mut names = Names::default();
        let (a, b) = (names.take("a"), names.take("b"));
        assert_eq!((names.take("a"), names.uses(a), names.uses(b)), (a, 2, 1));
        names.give_back(b);
        assert_eq!((names.find("b"), names.take("c")), (None, b));
        assert_eq!(names.limit(), 2);
    }
}

//! An array over nodes or topology domains whose cost follows the entries in use. Most applications occupy a few nodes of many.

use base::hash::HashMap;

/// A hash map entry costs about as much as clearing this many array elements.
const DENSITY: usize = 64;

/// Entries that were never written have the default value.
#[derive(Default)]
pub struct SparseVec<T> {
    /// Used until `dense` is worth allocating.
    sparse: HashMap<usize, T>,
    dense: Vec<T>,
    len: usize,
}

impl<T: Copy + Default> SparseVec<T> {
    /// `len` is a hint: higher indexes work too.
    pub fn new(len: usize) -> Self {
        Self { len, ..Self::default() }
    }

    #[inline]
    pub fn get(&self, index: usize) -> T {
        self.dense.get(index).or_else(|| self.sparse.get(&index)).copied().unwrap_or_default()
    }

    #[inline]
    pub fn get_mut(&mut self, index: usize) -> &mut T {
        if index < self.dense.len() { &mut self.dense[index] } else { self.grow(index) }
    }

    fn grow(&mut self, index: usize) -> &mut T {
        self.len = self.len.max(index + 1);
        if self.dense.is_empty() && (self.sparse.len() + 1) * DENSITY < self.len {
            return self.sparse.entry(index).or_default();
        }
        client::visits::add(self.len - self.dense.len());
        self.dense.resize(self.len, T::default());
        self.sparse.drain().for_each(|(index, value)| self.dense[index] = value);
        &mut self.dense[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_the_switch_to_an_array() {
        let mut values = SparseVec::<usize>::new(1000);
        for step in 0..50 {
            *values.get_mut(step * 30) += step;
            assert!((0..60).all(|other| values.get(other * 30) == if other <= step { other } else { 0 }));
            assert_eq!(values.dense.is_empty(), step < 15);
        }
    }
}

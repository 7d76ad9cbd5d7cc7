//! Many short texts in two blocks of memory: a map of two labels alone would take more than all of them together.

#[derive(Clone, Debug, Default)]
pub struct Texts {
    all: Box<str>,
    ends: Box<[u32]>,
}

impl Texts {
    /// They are less than 4 GiB together.
    pub fn of<'t>(texts: impl Iterator<Item = &'t str> + Clone) -> Self {
        let (count, bytes) = texts.clone().fold((0, 0), |(count, bytes), text| (count + 1, bytes + text.len()));
        let (mut all, mut ends) = (String::with_capacity(bytes), Vec::with_capacity(count));
        for text in texts {
            all.push_str(text);
            ends.push(all.len() as u32);
        }
        Self { all: all.into(), ends: ends.into() }
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn bytes(&self) -> usize {
        self.all.len() + size_of_val(&*self.ends)
    }

    pub fn get(&self, at: usize) -> &str {
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.all[start as usize..self.ends[at] as usize]
    }
}

//! Protobuf's wire format: fields in, fields out. Must not know messages. Untrusted bytes give errors, never panics.

/// The bytes are no protobuf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unexpected EOF or malformed protobuf")]
pub struct Malformed;

/// A field's value as it is on the wire.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32(u32),
}

impl<'a> Wire<'a> {
    pub fn bytes(self) -> Result<&'a [u8], Malformed> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            _ => Err(Malformed),
        }
    }

    pub fn text(self) -> Result<&'a str, Malformed> {
        std::str::from_utf8(self.bytes()?).map_err(|_| Malformed)
    }

    pub fn varint(self) -> Result<u64, Malformed> {
        match self {
            Self::Varint(value) => Ok(value),
            _ => Err(Malformed),
        }
    }
}

/// The fields of a message, in the order of its bytes.
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    fn varint(&mut self) -> Result<u64, Malformed> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let (&byte, rest) = self.0.split_first().ok_or(Malformed)?;
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed)
    }

    fn take(&mut self, count: u64) -> Result<&'a [u8], Malformed> {
        let count = usize::try_from(count).map_err(|_| Malformed)?;
        let (taken, rest) = self.0.split_at_checked(count).ok_or(Malformed)?;
        self.0 = rest;
        Ok(taken)
    }

    fn field(&mut self) -> Result<(u32, Wire<'a>), Malformed> {
        let tag = self.varint()?;
        let number = u32::try_from(tag >> 3).map_err(|_| Malformed)?;
        let value = match tag & 7 {
            0 => Wire::Varint(self.varint()?),
            1 => Wire::Fixed64(u64::from_le_bytes(self.take(8)?.try_into().map_err(|_| Malformed)?)),
            2 => {
                let length = self.varint()?;
                Wire::Bytes(self.take(length)?)
            }
            5 => Wire::Fixed32(u32::from_le_bytes(self.take(4)?.try_into().map_err(|_| Malformed)?)),
            _ => return Err(Malformed),
        };
        Ok((number, value))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<(u32, Wire<'a>), Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.field();
        if field.is_err() {
            self.0 = &[];
        }
        Some(field)
    }
}

/// A message being written.
#[derive(Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    fn raw_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push((value as u8) | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    pub fn varint(&mut self, number: u32, value: u64) {
        self.raw_varint(u64::from(number) << 3);
        self.raw_varint(value);
    }

    pub fn bool(&mut self, number: u32, value: bool) {
        self.varint(number, u64::from(value));
    }

    /// int32 and int64: negative numbers take ten bytes, as protobuf has it.
    pub fn int(&mut self, number: u32, value: i64) {
        self.varint(number, value.cast_unsigned());
    }

    pub fn double(&mut self, number: u32, value: f64) {
        self.raw_varint(u64::from(number) << 3 | 1);
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    pub fn bytes(&mut self, number: u32, value: &[u8]) {
        self.start(number, value.len() as u64);
        self.0.extend_from_slice(value);
    }

    pub fn text(&mut self, number: u32, value: &str) {
        self.bytes(number, value.as_bytes());
    }

    /// Begins a nested message of a known length: its bytes are the next that are written.
    pub fn start(&mut self, number: u32, length: u64) {
        self.raw_varint(u64::from(number) << 3 | 2);
        self.raw_varint(length);
    }

    /// Writes a nested message in place: its length is put before it once it is known.
    pub fn message<E>(&mut self, number: u32, write: impl FnOnce(&mut Self) -> Result<(), E>) -> Result<(), E> {
        let start = self.open(number);
        write(self).map(|()| self.close(start))
    }

    /// Begins a nested message with room for a one-byte length. The result is for `close`.
    pub(super) fn open(&mut self, number: u32) -> usize {
        self.start(number, 0);
        self.0.len()
    }

    pub(super) fn close(&mut self, start: usize) {
        let end = self.0.len();
        let length = end - start;
        self.0[start - 1] = length as u8;
        if length >= 0x80 {
            self.0[start - 1] |= 0x80;
            self.raw_varint(length as u64 >> 7);
            let added = self.0.len() - end;
            self.0[start..].rotate_right(added);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let mut writer = Writer::default();
        writer.int(1, -1);
        writer.text(2, "a");
        writer.double(3, 1.5);
        writer
            .message(4, |inner| -> Result<(), Malformed> {
                inner.bytes(5, &[7; 300]);
                Ok(())
            })
            .unwrap();
        let fields: Vec<_> = Fields(&writer.0).collect::<Result<_, _>>().unwrap();
        assert_eq!(fields[0], (1, Wire::Varint(u64::MAX)));
        assert_eq!(fields[1].1.text(), Ok("a"));
        assert_eq!(fields[2], (3, Wire::Fixed64(1.5_f64.to_bits())));
        let inner: Vec<_> = Fields(fields[3].1.bytes().unwrap()).collect::<Result<_, _>>().unwrap();
        assert_eq!(inner, [(5, Wire::Bytes(&[7; 300]))]);
    }

    #[test]
    fn malformed_bytes_are_an_error() {
        let check = |bytes: &[u8]| assert!(Fields(bytes).any(|field| field.is_err()), "{bytes:?}");
        check(&[0x0a]);
        check(&[0x0a, 0x05, 0x01]);
        check(&[0x0b]);
        check(&[0xff; 12]);
        check(&[0x09, 1, 2]);
        check(&[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]);
    }
}

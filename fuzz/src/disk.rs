//! Logs and snapshots. An input is a directory: for each file `RKVF`, its name, a line feed and its bytes.
//!
//! Each block gets the length and the checksums that fit it, unless the last byte of its length is 0xFF. That one stays as
//! it is, and so is damaged. crates/cluster/src/disk/block.rs has the format.

use std::collections::BTreeMap;

use crc32c::{crc32c, crc32c_append};

use crate::{split, value};

const FILE_MARK: &[u8] = b"RKVF";
const BLOCK_MARK: &[u8] = b"RKVB";
/// The head of a block behind its mark.
const FIELD_BYTES: usize = 24;

/// Loads the input as the files of a node, and checks the values that it then has.
pub fn check(input: &[u8]) {
    let (mut files, mut payloads) = (BTreeMap::new(), Vec::new());
    for part in split(input, FILE_MARK).skip(1) {
        let Some(end) = part.iter().position(|&byte| byte == b'\n') else { continue };
        let name = String::from_utf8_lossy(&part[..end]).into_owned();
        let number = name.split('-').nth(1).and_then(|number| number.parse().ok()).unwrap_or_default();
        files.insert(name, with_valid_blocks(number, &part[end + 1..], &mut payloads));
    }
    // Only a node of several keeps tombstones.
    let is_replicated = input.first() == Some(&b'3');
    for value in ringkv::cli::fuzzing::load_directory(files, &payloads, is_replicated) {
        value::check(value.as_ref());
    }
}

fn with_valid_blocks<'a>(number: u64, bytes: &'a [u8], payloads: &mut Vec<&'a [u8]>) -> Vec<u8> {
    let mut parts = split(bytes, BLOCK_MARK);
    let mut file = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let offset = file.len();
        file.extend(BLOCK_MARK);
        let Some((fields, payload)) = part.split_first_chunk::<FIELD_BYTES>().filter(|(fields, _)| fields[7] != 0xFF)
        else {
            file.extend(part);
            continue;
        };
        file.extend((payload.len() as u64).to_le_bytes());
        file.extend(&fields[8..16]);
        file.extend(crc32c(payload).to_le_bytes());
        let place = crc32c([number.to_le_bytes(), (offset as u64).to_le_bytes()].as_flattened());
        file.extend(crc32c_append(place, &file[offset..]).to_le_bytes());
        file.extend(payload);
        payloads.push(payload);
    }
    file
}

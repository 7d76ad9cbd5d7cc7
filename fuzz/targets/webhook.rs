//! Answers of admission and conversion webhooks: an answer or an error, never a panic.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| apiserver::fuzz::webhook(data));

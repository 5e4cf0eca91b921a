//! Steps arrive as the requests that they stand for, and keep the bytes of `tests/golden/steps.txt`.

use proptest::prelude::*;
use ringkv_base::codec::DecodeLimits;

use super::*;
use crate::messages::golden::STEPS;
use crate::messages::golden_tests::{assert_golden, assert_golden_requests, version};
use crate::messages::reply_reader::{ReadError, ReplyReader};
use crate::{PeerReply, PeerRequest, ReadRecord};

fn write(steps: &[Step<'_>]) -> StepWriter {
    let mut writer = StepWriter::default();
    for step in steps {
        let is_added = match step {
            Step::Transaction(request) => writer.push_transaction(request),
            Step::Update(request) => writer.push_update(request),
        };
        assert!(is_added, "{step:?}");
    }
    writer
}

fn parse(writer: &StepWriter) -> Result<Steps<'_>, ParseError> {
    Steps::parse(writer.len().to_string().as_bytes(), &writer.encoded)
}

fn prepare(key: &[u8], omitted: OmittedValues) -> UpdateRequest<'_> {
    UpdateRequest::Prepare { key, ballot: version(9), force: false, omitted, oldest_id: None }
}

fn accept<'a>(key: &'a [u8], value: &'a [u8], entry: &'a [u8]) -> UpdateRequest<'a> {
    let record = Record::new(key, Some(Payload::string(value)), None).into();
    UpdateRequest::Accept { record, ballot: version(9), base: version(5), entry }
}

fn read_reply(bytes: &[u8]) -> Result<PeerReply, ReadError> {
    let mut reader = ReplyReader::new(DecodeLimits::between_nodes());
    reader.buffer().extend_from_slice(bytes);
    reader.next().map(|reply| reply.expect("a whole reply"))
}

/// Few distinct ballots and entries, so that both repeat and change.
fn steps() -> impl Strategy<Value = Step<'static>> {
    let bytes = || prop::sample::select(vec![b"".as_slice(), b"a", b"\r\n\xff", b"a longer one"]);
    let ballot = || (1..4_u64).prop_map(version);
    let value = (prop::sample::select(FORMATS.to_vec()), bytes())
        .prop_map(|(format, bytes)| format.map(|format| Payload { format, bytes }));
    let record = (bytes(), value, any::<Option<u64>>()).prop_map(|(key, value, at)| Record {
        key,
        value,
        expires_at: at.map(UnixMs),
    });
    let omitted =
        prop::sample::select(vec![OmittedValues::Trees, OmittedValues::Long, OmittedValues::Known(version(4))]);
    prop_oneof![
        (ballot(), any::<bool>(), prop::collection::vec(bytes(), 1..5))
            .prop_map(|(ballot, settles, keys)| Step::Transaction(TransactionRequest::Begin { ballot, settles, keys })),
        (bytes(), ballot(), any::<bool>(), omitted, any::<Option<u64>>()).prop_map(
            |(key, ballot, force, omitted, id)| {
                Step::Update(UpdateRequest::Prepare { key, ballot, force, omitted, oldest_id: id.map(Hlc) })
            }
        ),
        (record.clone(), ballot(), ballot())
            .prop_map(|(record, version, ballot)| Step::Update(UpdateRequest::BaseRecord { record, version, ballot })),
        (record, ballot(), ballot(), bytes()).prop_map(|(record, ballot, base, entry)| {
            Step::Update(UpdateRequest::Accept { record: record.into(), ballot, base, entry })
        }),
    ]
}

proptest! {
    #[test]
    fn steps_survive_a_round_trip_and_are_refused_if_cut_or_miscounted(steps in prop::collection::vec(steps(), 1..12)) {
        let writer = write(&steps);
        let count = steps.len().to_string();

        prop_assert_eq!(format!("{:?}", parse(&writer).unwrap().as_slice()), format!("{steps:?}"));
        for end in 0..writer.encoded.len() {
            prop_assert!(Steps::parse(count.as_bytes(), &writer.encoded[..end]).is_err());
        }
        for count in [steps.len() - 1, steps.len() + 1, usize::MAX] {
            prop_assert!(Steps::parse(count.to_string().as_bytes(), &writer.encoded).is_err());
        }
    }

    #[test]
    fn any_bytes_are_read_as_that_many_steps_or_refused(bytes in any::<Vec<u8>>(), count in 1..4_usize) {
        let parsed = Steps::parse(count.to_string().as_bytes(), &bytes);
        prop_assert!(parsed.ok().is_none_or(|steps| steps.as_slice().len() == count));
    }
}

#[test]
fn a_transaction_has_its_ballot_and_its_entry_once() {
    let entry = [b'e'; 100];
    let bytes = |count| write(&vec![Step::Update(accept(b"k", b"v", &entry)); count]).encoded.len();
    assert_eq!(bytes(2) - bytes(1), 27);
}

#[test]
fn the_next_request_repeats_them() {
    let step = accept(b"k", b"v", b"entry");
    let mut writer = write(&[Step::Update(step.clone())]);
    writer.finish(&mut Vec::new());
    assert!(writer.push_update(&step));
    assert_eq!(writer.encoded, write(&[Step::Update(step)]).encoded);
}

#[test]
fn long_steps_and_prepares_for_whole_values_need_their_own_requests() {
    let (mut writer, long) = (StepWriter::default(), [b'x'; STEP_BYTES_MAX + 1]);
    for request in [
        prepare(b"k", OmittedValues::Nothing),
        prepare(&long, OmittedValues::Long),
        accept(b"k", &long, b""),
        accept(b"k", b"v", &long),
    ] {
        assert!(!writer.push_update(&request));
    }
    assert!(!writer.push_transaction(&TransactionRequest::Begin {
        ballot: version(9),
        settles: false,
        keys: vec![&long]
    }));
    assert!(writer.is_empty() && writer.encoded.is_empty());
}

#[test]
fn requests_keep_their_bytes() {
    let ballot = version(9);
    let first = write(&[
        Step::Transaction(TransactionRequest::Begin { ballot, settles: true, keys: vec![b"j", b"k"] }),
        Step::Update(prepare(b"j", OmittedValues::Long)),
        Step::Update(UpdateRequest::Prepare {
            key: b"k",
            ballot,
            force: true,
            omitted: OmittedValues::Known(version(5)),
            oldest_id: Some(Hlc(3)),
        }),
    ]);
    let record = Record::new(b"j", None, Some(UnixMs(8)));
    let second = write(&[
        Step::Update(UpdateRequest::BaseRecord { record, version: version(5), ballot }),
        Step::Update(accept(b"j", b"v", b"e")),
        Step::Update(accept(b"k", b"w", b"e")),
    ]);
    let request = |writer| PeerRequest::Steps(parse(writer).unwrap());
    assert_golden_requests(STEPS, "request:", vec![("prepares", request(&first)), ("writes", request(&second))]);
}

#[test]
fn a_reply_keeps_its_bytes() {
    let record = ReadRecord { version: version(5), expires_at: None, value: Some(Bytes::from_static(b"v").into()) };
    let each = vec![PeerReply::Ok, PeerReply::Missing, PeerReply::Record(record), PeerReply::Promised(version(9))];
    let read = |bytes: &[u8]| read_reply(bytes).unwrap();
    assert_golden(STEPS, "reply:", &[("each", PeerReply::StepReplies(each))], PeerReply::encode, read);
}

#[test]
fn one_ok_stands_for_all() {
    let mut bytes = Vec::new();
    Steps::encode_reply(&OK.repeat(3), &mut bytes);
    assert_eq!(bytes, OK);
}

#[test]
fn replies_that_are_cut_or_nested_are_refused() {
    let mut inner = Vec::new();
    Steps::encode_reply(b"-VOID\r\n", &mut inner);
    for frames in [b"+OK\r\n-VO".as_slice(), b"+PONG\r\n", &inner] {
        let mut bytes = Vec::new();
        Steps::encode_reply(frames, &mut bytes);
        assert!(read_reply(&bytes).is_err(), "{}", frames.escape_ascii());
    }
}

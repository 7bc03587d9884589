//! The newest versions of some APIs.

use std::ops::RangeInclusive;

use purlin_base::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use purlin_base::protocol::sample::Tape;
use purlin_base::protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader, Request, Writer};

/// The body of a request, by its API's number.
#[derive(Debug)]
pub struct Body<const KEY: i16>(Vec<u8>);

const NO_TAGS: u8 = 0;

/// Names no cluster and no node.
pub fn api_versions_v5() -> Body<18> {
    Body([b"\x02a\x021\0", &(-1i32).to_be_bytes()[..], &[NO_TAGS]].concat())
}

pub fn delete_groups_v3(group: &str) -> Body<42> {
    let mut writer = Writer::new();
    writer.put_count(Some(1), true);
    writer.put_string(Some(group), true);
    writer.put(&[NO_TAGS]);
    Body(writer.into_bytes().to_vec())
}

impl<const KEY: i16> Message for Body<KEY> {
    fn decode(reader: &mut Reader, _: i16) -> Result<Self, DecodeError> {
        Ok(Self(reader.take_rest().to_vec()))
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.put(&self.0);
    }

    fn sample(_: &mut Tape<'_>, _: i16) -> Self {
        Self(Vec::new())
    }
}

impl Request for Body<18> {
    const KEY: ApiKey = ApiKey::ApiVersions;
    const VERSIONS: RangeInclusive<i16> = 5..=5;
    const FLEXIBLE_FROM: i16 = ApiVersionsRequest::FLEXIBLE_FROM;
    type Response = ApiVersionsResponse;
}

impl Request for Body<42> {
    const KEY: ApiKey = ApiKey::DeleteGroups;
    const VERSIONS: RangeInclusive<i16> = 3..=3;
    const FLEXIBLE_FROM: i16 = 2;
    type Response = DeletedGroup;
}

/// The error of the only group in a DeleteGroups response.
#[derive(Debug)]
pub struct DeletedGroup(ErrorCode);

impl Message for DeletedGroup {
    fn decode(reader: &mut Reader, _: i16) -> Result<Self, DecodeError> {
        let (_throttle, _count, _group) =
            (reader.array::<4>()?, reader.unsigned_varint()?, reader.string(true)?);
        let code = ErrorCode::from_i16(i16::from_be_bytes(reader.array()?));
        let (_message, _tags) = (reader.string(true)?, reader.array::<2>()?);
        Ok(Self(code))
    }

    fn encode(&self, _: &mut Writer, _: i16) {
        unreachable!("only the broker sends {:?}", self.0);
    }

    fn sample(_: &mut Tape<'_>, _: i16) -> Self {
        Self(ErrorCode::None)
    }
}

//! Calls with one question and one answer, whose messages are bytes for all that carries them: tonic would make ten kilobytes of code for each method.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{self, StdError};
use tonic::{Request, Response, Status};

/// As `Grpc::unary`.
pub async fn unary<T, A>(client: &mut Grpc<T>, request: Request<impl Message>, path: PathAndQuery) -> Result<Response<A>, Status>
where
    T: GrpcService<Body, ResponseBody: codegen::Body<Error: Into<StdError>> + Send + 'static>,
    A: Message + Default,
{
    let (metadata, bytes, extensions) = client.unary(request.map(|message| message.encode_to_vec()), path, Plain).await?.into_parts();
    let answer = A::decode(bytes).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::from_parts(metadata, answer, extensions))
}

struct Plain;

impl Codec for Plain {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Plain {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Plain {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

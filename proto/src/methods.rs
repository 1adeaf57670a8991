//! Lists of the services' methods, and a codec for encoded messages. Oarlock's server and client library use them, so
//! that tonic's code is compiled once, and not once for each method. `build.rs` generates the implementations.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use std::pin::Pin;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};

/// The request message of a unary method. No two unary methods have the same one.
pub trait UnaryMessage: Message + Default + 'static {
    type Response: Message + Default + 'static;
    /// Path of the method in HTTP requests.
    const PATH: &'static str;
}

/// A method of the service `S`, as the generated traits declare it.
pub type ServiceMethod<S, In, Out> =
    for<'a> fn(
        &'a S,
        Request<In>,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Out>, Status>> + Send + 'a>>;

/// Receives the methods of the service `S`.
pub trait MethodVisitor<S> {
    fn unary<In: UnaryMessage>(&mut self, method: ServiceMethod<S, In, In::Response>);

    fn server_streaming<In, Out, Responses>(
        &mut self,
        path: &'static str,
        method: ServiceMethod<S, In, Responses>,
    ) where
        In: Message + Default + 'static,
        Out: Message + 'static,
        Responses: Stream<Item = Result<Out, Status>> + Send + 'static;

    fn streaming<In, Out, Responses>(
        &mut self,
        path: &'static str,
        method: ServiceMethod<S, Streaming<In>, Responses>,
    ) where
        In: Message + Default + 'static,
        Out: Message + 'static,
        Responses: Stream<Item = Result<Out, Status>> + Send + 'static;
}

/// A generated server, such as `KvServer<S>`, that lists the methods of its service `S`.
pub trait MethodList<S>: tonic::server::NamedService {
    fn visit(visitor: &mut impl MethodVisitor<S>);
}

/// Codec that leaves messages encoded.
pub struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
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

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Decodes a message. A malformed one gives the status that gRPC prescribes for it.
pub fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::internal(error.to_string()))
}

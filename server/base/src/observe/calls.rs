//! Counters of gRPC calls. They have the names of the Go libraries for gRPC, which dashboards and alerts for etcd use.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::histogram::Histogram;
use prost::{DecodeError, Message};
use prost_reflect::prost_types::{FileDescriptorSet, MethodDescriptorProto};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;
use tonic::Code;

/// Upper bounds of the histogram's buckets in seconds, the same as in the Go libraries.
const SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// Names of the gRPC status codes as in Go, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Counters of all gRPC methods that are served, by path. Calls of other paths are not counted, so that clients cannot
/// make the list grow.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    methods: Arc<BTreeMap<String, Arc<Method>>>,
}

/// Counters of one gRPC method.
#[derive(Debug)]
pub struct Method {
    service: String,
    name: String,
    kind: &'static str,
    started: AtomicU64,
    handled: [AtomicU64; CODES.len()],
    seconds: Histogram,
}

impl Calls {
    /// Creates the counters for all methods in these encoded schemas.
    ///
    /// # Errors
    /// Fails if the schemas cannot be decoded.
    pub fn of(descriptors: &[u8]) -> Result<Self, DecodeError> {
        let mut methods = BTreeMap::new();
        for file in FileDescriptorSet::decode(descriptors)?.file {
            for service in &file.service {
                let service_name = format!("{}.{}", file.package(), service.name());
                for method in &service.method {
                    let path = format!("/{service_name}/{}", method.name());
                    methods.insert(path, Arc::new(Method::new(&service_name, method)));
                }
            }
        }
        Ok(Self { methods: Arc::new(methods) })
    }

    /// Returns the counters of the method with this path.
    pub fn method(&self, path: &str) -> Option<&Arc<Method>> {
        self.methods.get(path)
    }
}

impl Method {
    fn new(service: &str, method: &MethodDescriptorProto) -> Self {
        let kind = match (method.client_streaming(), method.server_streaming()) {
            (false, false) => "unary",
            (true, false) => "client_stream",
            (false, true) => "server_stream",
            (true, true) => "bidi_stream",
        };
        Self {
            service: service.to_owned(),
            name: method.name().to_owned(),
            kind,
            started: AtomicU64::new(0),
            handled: Default::default(),
            seconds: Histogram::new(SECONDS),
        }
    }

    /// Returns whether clients of the method send a stream of messages.
    pub fn is_client_stream(&self) -> bool {
        matches!(self.kind, "client_stream" | "bidi_stream")
    }

    /// Counts the start of a call.
    pub fn begin(self: &Arc<Self>) -> RunningCall {
        self.started.fetch_add(1, Relaxed);
        RunningCall { method: self.clone(), begun: Instant::now(), code: Code::Cancelled }
    }

    fn labels(&self) -> [(&'static str, &str); 3] {
        [("grpc_type", self.kind), ("grpc_service", &self.service), ("grpc_method", &self.name)]
    }
}

/// A running call. When dropped, it is counted as finished: with the code passed to [`end`](Self::end), or else as
/// cancelled by the client.
#[derive(Debug)]
pub struct RunningCall {
    method: Arc<Method>,
    begun: Instant,
    code: Code,
}

impl RunningCall {
    /// Ends the call with this code.
    pub fn end(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.method.handled[self.code as usize].fetch_add(1, Relaxed);
        self.method.seconds.observe(self.begun.elapsed().as_secs_f64());
    }
}

impl Collector for Calls {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let (name, help) = ("grpc_server_started", "Calls started");
        let mut started = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for method in self.methods.values() {
            let count = ConstCounter::new(method.started.load(Relaxed));
            count.encode(started.encode_family(&method.labels())?)?;
        }
        let (name, help) = ("grpc_server_handled", "Calls finished, by `grpc_code`");
        let mut handled = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for method in self.methods.values() {
            for (code, count) in CODES.iter().zip(&method.handled) {
                let count = count.load(Relaxed);
                // Rates need a first value, so the count of successful calls is shown even if it is zero.
                if count > 0 || *code == CODES[0] {
                    let [kind, service, name] = method.labels();
                    let labels = [kind, service, name, ("grpc_code", *code)];
                    ConstCounter::new(count).encode(handled.encode_family(&labels)?)?;
                }
            }
        }
        let (name, help) = ("grpc_server_handling_seconds", "Duration of calls");
        let mut seconds = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for method in self.methods.values().filter(|method| method.started.load(Relaxed) > 0) {
            method.seconds.encode(seconds.encode_family(&method.labels())?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    #[test]
    fn each_call_is_counted_from_its_begin_to_its_end() {
        let calls = Calls::of(oarlock_proto::DESCRIPTORS).expect("the schemas read");
        let put = calls.method("/etcdserverpb.KV/Put").expect("it is served");
        put.begin().end(Code::Ok);
        put.begin().end(Code::Unavailable);
        let waiting = put.begin();
        drop(put.begin());
        calls.method("/etcdserverpb.Watch/Watch").expect("it is served").begin().end(Code::Ok);
        assert!(calls.method("/etcdserverpb.KV/Nonsense").is_none());
        let mut registry = Registry::default();
        registry.register_collector(Box::new(calls.clone()));
        let mut text = String::new();
        encode(&mut text, &registry).expect("text");
        let put = "grpc_type=\"unary\",grpc_service=\"etcdserverpb.KV\",grpc_method=\"Put\"";
        let watch = "grpc_type=\"bidi_stream\",grpc_service=\"etcdserverpb.Watch\",grpc_method=\"Watch\"";
        for line in [
            format!("grpc_server_started_total{{{put}}} 4"),
            format!("grpc_server_handled_total{{{put},grpc_code=\"OK\"}} 1"),
            format!("grpc_server_handled_total{{{put},grpc_code=\"Unavailable\"}} 1"),
            format!("grpc_server_handled_total{{{put},grpc_code=\"Canceled\"}} 1"),
            format!("grpc_server_handling_seconds_count{{{put}}} 3"),
            format!("grpc_server_started_total{{{watch}}} 1"),
        ] {
            assert!(text.contains(&format!("\n{line}\n")), "{line} is not in {text}");
        }
        drop(waiting);
    }
}

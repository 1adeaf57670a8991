//! Generates the Rust types of all schemas, without an installed `protoc`.

use prost::Message;
use prost_build::{Service, ServiceGenerator};
use std::path::{Path, PathBuf};

const MEMBERSHIP_CHANGE: &str = ".oarlock.internal.peer.AdminForward.what.change";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let public = [
        "types", "kv", "session", "watch", "cluster", "auth", "lock", "pool", "archive", "site", "doctor",
        "znode", "queue", "registry", "job", "features",
    ]
    .map(|name| format!("oarlock/v1/{name}.proto"));
    let internal = ["log", "peer", "migration"].map(|name| format!("oarlock/internal/{name}.proto"));
    let etcd = [
        "header",
        "mvccpb",
        "authpb",
        "kv",
        "watch",
        "lease",
        "cluster",
        "maintenance",
        "auth",
        "v3lockpb",
        "v3electionpb",
    ]
    .map(|name| format!("etcd/{name}.proto"));
    let schemas: Vec<String> = public.into_iter().chain(internal).chain(etcd).collect();

    let descriptors = protox::compile(&schemas, ["."])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;

    // Boxed because rare messages would determine the size of every command, and every message between members.
    let services = Box::new(WithMethodLists(tonic_prost_build::configure().service_generator()));
    prost_build::Config::new()
        .bytes(["."])
        .boxed(MEMBERSHIP_CHANGE)
        .boxed(".oarlock.internal.log.Tree.restore")
        .boxed(".oarlock.internal.log.ZooKeeper.origin")
        .service_generator(services)
        .compile_fds(descriptors)?;
    for schema in &schemas {
        println!("cargo:rerun-if-changed={schema}");
    }

    generate_frozen(&out.join("frozen"))
}

/// Generates the module `internal` as release 0.4 has published it.
fn generate_frozen(out: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let descriptors = protox::compile(["oarlock/internal/peer.proto"], ["frozen"])?;
    std::fs::create_dir_all(out)?;
    prost_build::Config::new().bytes(["."]).boxed(MEMBERSHIP_CHANGE).out_dir(out).compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=frozen");
    Ok(())
}

/// Generates tonic's clients and servers, and implements the traits of `src/methods.rs` for them.
struct WithMethodLists(Box<dyn ServiceGenerator>);

impl ServiceGenerator for WithMethodLists {
    fn generate(&mut self, service: Service, code: &mut String) {
        code.push_str(&method_list(&service));
        self.0.generate(service, code);
    }

    fn finalize(&mut self, code: &mut String) {
        self.0.finalize(code);
    }
}

fn method_list(service: &Service) -> String {
    let mut messages = String::new();
    let mut visits = String::new();
    for method in &service.methods {
        let path = format!("/{}.{}/{}", service.package, service.proto_name, method.proto_name);
        let call = format!("|service, request| service.{}(request)", method.name);
        let input = &method.input_type;
        let output = &method.output_type;
        visits += &match (method.client_streaming, method.server_streaming) {
            (false, false) => {
                messages += &format!(
                    "impl crate::methods::UnaryMessage for {input} {{
                        type Response = {output};
                        const PATH: &'static str = {path:?};
                    }}"
                );
                format!("visitor.unary::<{input}>({call});")
            }
            (false, true) => format!("visitor.server_streaming({path:?}, {call});"),
            (true, true) => format!("visitor.streaming({path:?}, {call});"),
            (true, false) => panic!("{path}: `MethodVisitor` has no function for client streaming yet"),
        };
    }
    let name = &service.name;
    let module = format!("{}_server", name.to_lowercase());
    format!(
        "{messages}
        impl<S: {module}::{name}> crate::methods::MethodList<S> for {module}::{name}Server<S> {{
            fn visit(visitor: &mut impl crate::methods::MethodVisitor<S>) {{ {visits} }}
        }}"
    )
}

//! gRPC server reflection, in both versions that tools use. Like the OpenAPI document, it is served
//! by every master without credentials, and leaves out the services for agents.

use std::convert::Infallible;
use std::sync::LazyLock;

use axum::body::Body;
use axum::response::Response;
use tonic::service::Routes;
use tonic_reflection::server::Builder;
use tower::Service as _;

/// The paths of gRPC's standard services. Those that we lack get `UNIMPLEMENTED`.
pub(crate) const PATH_PREFIX: &str = "/grpc.";
/// A request has only the name of a file or a symbol.
const REQUEST_BYTES_MAX: usize = 4 << 10;

static SERVICES: LazyLock<Routes> = LazyLock::new(|| {
    let builder =
        || Builder::configure().register_encoded_file_descriptor_set(proto::OPERATOR_DESCRIPTORS);
    let current = builder().build_v1().expect("the descriptors are generated");
    let alpha = builder().build_v1alpha().expect("the descriptors are generated");
    Routes::new(current.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(alpha.max_decoding_message_size(REQUEST_BYTES_MAX))
});

pub(crate) async fn call(request: http::Request<Body>) -> Result<Response, Infallible> {
    let mut services = Routes::clone(&SERVICES);
    Ok(services.call(request).await?.map(Body::new))
}

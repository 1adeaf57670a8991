//! The error for messages that are too large to be read, with the code and text of etcd's transport.
//!
//! tonic's own error has a code that etcd's clients take for a revision out of range.

use tonic::Status;

/// Returns the error for a message of `found` bytes where `limit` bytes are allowed.
pub fn refused(found: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({found} vs. {limit})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_is_that_of_etcds_transport() {
        let status = refused(2_097_153, 2_097_152);
        assert_eq!(status.code(), tonic::Code::ResourceExhausted);
        assert_eq!(status.message(), "grpc: received message larger than max (2097153 vs. 2097152)");
    }
}

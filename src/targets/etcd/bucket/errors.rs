//! Describes S3 errors without quoting the response, which can echo the access key ID and the session token.

use std::{error::Error, iter::successors, sync::LazyLock};

use object_store::client::HttpError;
use regex::Regex;

use quorate_domain::{base::tls::TlsErrorContext, rules::action::ErrorKind};

static HTTP_STATUS_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"status code: ([0-9]{3})").expect("a constant pattern"));
static S3_ERROR_CODE_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"<Code>([A-Za-z.]{1,64})</Code>").expect("a constant pattern"));

/// The kind of an error, and its cause with advice.
pub(super) fn describe(error: &(dyn Error + 'static)) -> (ErrorKind, String) {
    let chain = successors(Some(error), |&error| error.source());
    if let Some(cause) = chain.skip_while(|error| !error.is::<HttpError>()).last() {
        let cause = cause.to_string();
        let mut text = TlsErrorContext::server("`etcd.backups.s3.ca_file`").explain(&cause);
        if text == cause {
            text.push_str(". Check `etcd.backups.s3` and the network");
        }
        return (ErrorKind::Unavailable, text);
    }
    let text = error.to_string();
    let find = |pattern: &Regex| Some(pattern.captures(&text)?.get(1)?.as_str());
    let (status, code) = (find(&HTTP_STATUS_PATTERN), find(&S3_ERROR_CODE_PATTERN));
    let (kind, advice) = match status {
        _ if code == Some("InvalidObjectState") => {
            (ErrorKind::Denied, "The object is archived. Restore it from its storage class")
        }
        Some("400" | "403" | "404") if code.is_some_and(|code| code.starts_with("KMS.")) => {
            (ErrorKind::Denied, "Check that the KMS key exists, is enabled and may be used")
        }
        _ if code == Some("NoSuchKey") => (ErrorKind::NotFound, "The object was deleted"),
        Some("401" | "403") => (ErrorKind::Denied, "Check the credentials and their permissions"),
        Some("404") => (ErrorKind::NotFound, "Check that the bucket exists"),
        Some("400" | "501") => (ErrorKind::Invalid, "Check `region` and `encryption`"),
        Some(_) => (ErrorKind::Unavailable, "Check the S3 server's log"),
        None => (ErrorKind::Unavailable, "Check `endpoint` and `region`"),
    };
    let status = status.map_or("unexpected response".to_owned(), |status| format!("HTTP {status}"));
    let code = code.map_or_default(|code| format!(" ({code})"));
    (kind, format!("{status}{code}. {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn echoed_credentials_are_dropped() {
        let error = std::io::Error::other(
            "Server returned non-2xx status code: 403 Forbidden: <Error><Code>SignatureDoesNotMatch</Code>\
             <AWSAccessKeyId>key-id</AWSAccessKeyId><CanonicalRequest>x-amz-security-token:token",
        );
        let expected =
            "HTTP 403 (SignatureDoesNotMatch). Check the credentials and their permissions";
        assert_eq!(describe(&error), (ErrorKind::Denied, expected.to_owned()));
    }

    #[test]
    fn unreadable_objects_get_advice() {
        for (status, code, advice) in
            [(403, "InvalidObjectState", "archived"), (400, "KMS.DisabledException", "KMS key")]
        {
            let error =
                std::io::Error::other(format!("status code: {status}: <Code>{code}</Code>"));
            assert!(describe(&error).1.contains(advice), "{code}");
        }
    }
}

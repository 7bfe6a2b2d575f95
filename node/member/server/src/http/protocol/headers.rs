//! Parses the request headers of the API in one pass.

use annulus_api::header::{self, CLUSTER, FENCE, IDEMPOTENCY_AGE, IDEMPOTENCY_KEY, OPERATOR_FENCE};
use annulus_core::partition::MAX_IDEMPOTENCY_KEY_BYTES;
use annulus_files::units;
use annulus_http::{Fault, Kind, Problem};
use http::header::{HOST, IF_MATCH, IF_NONE_MATCH, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderName, HeaderValue, Version};

use super::condition::Conditions;

/// The headers of one request. Each can be given once, except conditions, which are lists.
#[derive(Default, Debug)]
pub(crate) struct Headers<'a> {
    /// Whether there is an `If-Match` or `If-None-Match`.
    is_conditional: bool,
    pub(crate) idempotency_key: Option<&'a [u8]>,
    idempotency_age: Option<&'a [u8]>,
    /// Parsed by the handlers that accept a fence.
    pub(crate) fence: Option<&'a [u8]>,
    pub(crate) cluster: Option<&'a [u8]>,
    operator_fence: Option<&'a [u8]>,
    host: Option<&'a [u8]>,
    keyspace: Option<&'a [u8]>,
}

impl<'a> Headers<'a> {
    /// Reads and validates the headers of a request to the store's own API.
    pub(crate) fn read(parts: &'a Parts, fault: Option<Fault>) -> Result<Self, Problem> {
        let headers = Self::read_with_keyspace(parts, fault)?;
        headers.keyspace.map_or(Ok(headers), |_| {
            let detail = "`Annulus-Keyspace` is only allowed in the etcd API";
            Err(Problem::new(Kind::InvalidHeader, detail).with("header", header::KEYSPACE.as_str()))
        })
    }

    /// Reads and validates the headers of a call of the etcd API.
    pub(crate) fn read_with_keyspace(parts: &'a Parts, fault: Option<Fault>) -> Result<Self, Problem> {
        if let Some(fault) = fault {
            return Err(fault.into());
        }
        let mut headers = Self::default();
        for (name, value) in &parts.headers {
            if name == HOST {
                once(&mut headers.host, name, value).map_err(|_| malformed("it has `Host` more than once"))?;
            } else if name == IF_MATCH || name == IF_NONE_MATCH {
                headers.is_conditional = true;
            } else if name == TRANSFER_ENCODING && !value.as_bytes().eq_ignore_ascii_case(b"chunked") {
                return Err(malformed("the only supported `Transfer-Encoding` is `chunked`"));
            } else if name == IDEMPOTENCY_KEY {
                once(&mut headers.idempotency_key, name, value)?;
            } else if name == IDEMPOTENCY_AGE {
                once(&mut headers.idempotency_age, name, value)?;
            } else if name == OPERATOR_FENCE {
                once(&mut headers.operator_fence, name, value)?;
            } else if name == FENCE {
                once(&mut headers.fence, name, value)?;
            } else if name == CLUSTER {
                once(&mut headers.cluster, name, value)?;
            } else if name == header::KEYSPACE {
                once(&mut headers.keyspace, name, value)?;
            } else if name.as_str().starts_with(header::PREFIX) && name != header::EPOCH {
                // Ignoring an unknown `Annulus-*` header would silently drop a requirement of the client.
                let detail = format!("`{name}` is not a header that this version knows");
                return Err(Problem::new(Kind::InvalidHeader, detail).with("header", name.as_str()));
            }
        }
        headers.check(parts)
    }

    /// Rejects an operator fence on a route that does not check it, so that the client does not rely on it.
    pub(crate) fn no_operator_fence(&self) -> Result<(), Problem> {
        self.operator_fence.map_or(Ok(()), |_| {
            let detail = "`Annulus-Operator-Fence` is only allowed on the admin port";
            Err(Problem::new(Kind::InvalidHeader, detail).with("header", OPERATOR_FENCE.as_str()))
        })
    }

    /// Rejects a lock fence on a route that does not check it.
    pub(crate) fn no_fence(&self) -> Result<(), Problem> {
        self.fence.map_or(Ok(()), |_| {
            let detail = "`Annulus-Fence` is only allowed on `PUT` and `DELETE` of keys and on `POST /v1/txn`; \
                in a batch, give each write a `fence`";
            Err(Problem::new(Kind::InvalidHeader, detail).with("header", FENCE.as_str()))
        })
    }

    /// The conditions of a request for a key.
    pub(crate) fn conditions(&self, parts: &Parts) -> Result<Conditions, Problem> {
        if self.is_conditional { Conditions::read(&parts.headers) } else { Ok(Conditions::default()) }
    }

    /// Returns `Idempotency-Age` in milliseconds, or 0 without that header.
    pub(crate) fn write_age_ms(&self) -> Result<u64, Problem> {
        let Some(value) = self.idempotency_age else { return Ok(0) };
        let reject = |fault: &str| {
            let detail = format!("`Idempotency-Age`: {fault}");
            Err(Problem::new(Kind::InvalidHeader, detail).with("header", IDEMPOTENCY_AGE.as_str()))
        };
        if self.idempotency_key.is_none() {
            return reject("it needs an `Idempotency-Key`, because the store remembers writes by their keys");
        }
        match std::str::from_utf8(value).map(units::duration) {
            Ok(Ok(age)) => Ok(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            Ok(Err(fault)) => reject(&fault.to_string()),
            Err(_) => reject("it must be a time such as 1500ms or 30s"),
        }
    }

    /// The conditions of a write.
    pub(crate) fn write_conditions(&self, parts: &Parts) -> Result<Conditions, Problem> {
        let conditions = self.conditions(parts)?;
        if self.idempotency_key.is_some() {
            conditions.check_repeatable()?;
        }
        Ok(conditions)
    }

    /// Rejects conditions on a request that changes a lock.
    pub(crate) fn no_condition(&self) -> Result<(), Problem> {
        if !self.is_conditional {
            return Ok(());
        }
        let detail = "lock requests accept neither `If-Match` nor `If-None-Match`; the token is the condition";
        Err(Problem::new(Kind::InvalidCondition, detail))
    }

    /// Rejects a condition where a request is about several keys.
    pub(crate) fn no_condition_for_several_keys(&self) -> Result<(), Problem> {
        if !self.is_conditional {
            return Ok(());
        }
        let detail = "`If-Match` and `If-None-Match` are for one key; a transaction has conditions for several";
        Err(Problem::new(Kind::InvalidCondition, detail))
    }

    /// Rejects headers that a transaction replaces with fields of its body.
    pub(crate) fn check_for_transaction(&self) -> Result<(), Problem> {
        if self.is_conditional {
            let detail = "a transaction accepts neither `If-Match` nor `If-None-Match`; put conditions in `if`";
            return Err(Problem::new(Kind::InvalidCondition, detail));
        }
        self.idempotency_key.map_or(Ok(()), |_| {
            let detail = "a transaction accepts no `Idempotency-Key`; use the field `id`";
            Err(Problem::new(Kind::InvalidHeader, detail).with("header", IDEMPOTENCY_KEY.as_str()))
        })
    }

    /// Rejects headers that a batch replaces with fields of its items.
    pub(crate) fn check_for_batch(&self) -> Result<(), Problem> {
        if self.is_conditional {
            let detail =
                "a batch accepts neither `If-Match` nor `If-None-Match`; give its items `if_version` or `if_exists`";
            return Err(Problem::new(Kind::InvalidCondition, detail));
        }
        self.idempotency_key.map_or(Ok(()), |_| {
            let detail = "a batch accepts no `Idempotency-Key`; give each of its writes an `idempotency_key`";
            Err(Problem::new(Kind::InvalidHeader, detail).with("header", IDEMPOTENCY_KEY.as_str()))
        })
    }

    /// Returns the lease generation of the operator, or 0 for a manual request without the header.
    pub(crate) fn operator_fence(&self) -> Result<u64, Problem> {
        let Some(value) = self.operator_fence else { return Ok(0) };
        let digits = std::str::from_utf8(value).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| {
            let detail = format!("`Annulus-Operator-Fence` must be a whole number from 0 to {}", u64::MAX);
            Problem::new(Kind::InvalidHeader, detail).with("header", OPERATOR_FENCE.as_str())
        })
    }

    fn check(self, parts: &Parts) -> Result<Self, Problem> {
        let named = self.host.is_some() || parts.uri.authority().is_some() || parts.version < Version::HTTP_11;
        if !named {
            return Err(malformed("it has no `Host`"));
        }
        match self.idempotency_key {
            Some(key) if key.is_empty() || key.len() > MAX_IDEMPOTENCY_KEY_BYTES => {
                let detail = format!("`Idempotency-Key` must have 1 to {MAX_IDEMPOTENCY_KEY_BYTES} bytes");
                Err(Problem::new(Kind::InvalidHeader, detail).with("limit", MAX_IDEMPOTENCY_KEY_BYTES))
            }
            _ => Ok(self),
        }
    }
}

fn once<'a>(slot: &mut Option<&'a [u8]>, name: &HeaderName, value: &'a HeaderValue) -> Result<(), Problem> {
    match slot.replace(value.as_bytes()) {
        None => Ok(()),
        Some(_) => {
            Err(Problem::new(Kind::InvalidHeader, format!("`{name}` is given twice")).with("header", name.as_str()))
        }
    }
}

fn malformed(fault: &'static str) -> Problem {
    Problem::new(Kind::MalformedRequest, format!("the request is malformed: {fault}")).closing()
}

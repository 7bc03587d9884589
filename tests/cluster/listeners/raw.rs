//! A blocking client that sends exactly the frames a test wants, with its own SCRAM.

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use purlin_base::protocol::header::{decode_response, encode_request};
use purlin_base::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use purlin_base::protocol::messages::sasl_authenticate::{
    SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use purlin_base::protocol::messages::sasl_handshake::{
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use purlin_base::protocol::{ErrorCode, Request};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

pub struct Raw(pub TcpStream);

fn salted(algorithm: pbkdf2::Algorithm, bytes: usize, salt: &[u8], password: &str) -> Vec<u8> {
    let mut key = vec![0; bytes];
    pbkdf2::derive(algorithm, 4096.try_into().expect("not 0"), salt, password.as_bytes(), &mut key);
    key
}

/// The final SCRAM-SHA-256 message. `prefix` goes before the server's nonce.
pub fn scram_proof(first_bare: &str, challenge: &[u8], password: &str, prefix: &str) -> String {
    let challenge = std::str::from_utf8(challenge).expect("text");
    let field =
        |name| challenge.split(',').find_map(|one| one.strip_prefix(name)).expect("a field");
    let sign = |key: &[u8], text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
    };
    let salt = STANDARD.decode(field("s=")).expect("base64");
    let key = sign(&salted(pbkdf2::PBKDF2_HMAC_SHA256, 32, &salt, password), "Client Key");
    let signed = format!("c=biws,r={prefix}{}", field("r="));
    let stored = digest::digest(&digest::SHA256, key.as_ref());
    let signature = sign(stored.as_ref(), &format!("{first_bare},{challenge},{signed}"));
    let proof: Vec<u8> = key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
    format!("{signed},p={}", STANDARD.encode(proof))
}

impl Raw {
    pub fn connect(address: &str) -> Self {
        let socket = TcpStream::connect(address).expect("connects");
        socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        Self(socket)
    }

    /// The next frame, or `None` if the node closed the connection.
    pub fn receive(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        if let Err(error) = self.0.read_exact(&mut length) {
            assert_ne!(error.kind(), ErrorKind::WouldBlock, "neither a response nor a close");
            return None;
        }
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut frame).expect("a whole frame");
        Some(frame)
    }

    /// Sends a SASL message without a Kafka header.
    pub fn bare(&mut self, message: &str) -> Option<Vec<u8>> {
        let length = (message.len() as u32).to_be_bytes();
        self.0.write_all(&[&length[..], message.as_bytes()].concat()).ok()?;
        self.receive()
    }

    pub fn try_call<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        self.0.write_all(&encode_request(request, version, 1, None).concat()).ok()?;
        Some(decode_response::<R>(self.receive()?.into(), version).expect("decodes").1)
    }

    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> R::Response {
        self.try_call(request, version).expect("a response")
    }

    pub fn handshake(&mut self, mechanism: &str, version: i16) -> SaslHandshakeResponse {
        self.call(
            &SaslHandshakeRequest { mechanism: mechanism.into(), ..Default::default() },
            version,
        )
    }

    pub fn authenticate(&mut self, message: &str) -> SaslAuthenticateResponse {
        let auth_bytes = message.to_owned().into();
        self.call(&SaslAuthenticateRequest { auth_bytes, ..Default::default() }, 2)
    }

    /// Logs in with PLAIN.
    pub fn log_in(&mut self, user: &str, password: &str) {
        assert_eq!(self.handshake("PLAIN", 1).error_code, ErrorCode::None);
        let response = self.authenticate(&format!("\0{user}\0{password}"));
        assert_eq!((response.error_code, response.auth_bytes.len()), (ErrorCode::None, 0));
    }

    /// Stores both SCRAM credentials.
    pub fn create_user(&mut self, user: &str, password: &str) {
        let hashes = [(1, pbkdf2::PBKDF2_HMAC_SHA256, 32), (2, pbkdf2::PBKDF2_HMAC_SHA512, 64)];
        for (mechanism, algorithm, bytes) in hashes {
            let upsertions = vec![ScramCredentialUpsertion {
                name: user.into(),
                mechanism,
                iterations: 4096,
                salt: "some salt".into(),
                salted_password: salted(algorithm, bytes, b"some salt", password).into(),
                ..Default::default()
            }];
            let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
            assert_eq!(self.call(&request, 0).results[0].error_code, ErrorCode::None);
        }
    }
}

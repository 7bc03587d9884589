//! Schemas compared with Avro for Java and protoc.

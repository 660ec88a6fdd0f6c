//! Servers at their limits: each rejects with a clear error and keeps serving other clients.

mod admission;
mod connections;
mod decoded_memory;
mod file_descriptors;
mod message_size;
mod misbehaving_clients;
mod overload;
mod stream_windows;
mod waiting_calls;

//! A node with what users put around it: a shell, a container, a forward proxy and LiteLLM's database.

mod container;
mod first_start;
mod import_database;
mod outbound;
mod realtime;

//! The example code of the book, as tests. The book shows the sections between the `ANCHOR` comments.

#[cfg(test)]
mod alternatives;
#[cfg(test)]
mod attributes;
#[cfg(test)]
mod bind;
#[cfg(test)]
mod changing;
#[cfg(test)]
mod context;
#[cfg(test)]
mod failure;
#[cfg(test)]
mod generated;
#[cfg(test)]
mod methods;
#[cfg(test)]
mod middleware;
#[cfg(test)]
mod migration;
#[cfg(test)]
mod not_executed;
#[cfg(test)]
mod performance;
#[cfg(test)]
mod recipes;
#[cfg(test)]
mod return_types;
#[cfg(test)]
mod streams;
#[cfg(test)]
mod tuning;
#[cfg(test)]
mod unit_test;
#[cfg(test)]
mod versions;

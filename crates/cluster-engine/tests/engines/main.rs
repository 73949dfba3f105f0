//! Clusters that change while they run: nodes join, leave, are replaced or removed, and one node of a pair goes on
//! alone.

mod failing;
mod growth;
mod newest;
mod pair;
mod world;

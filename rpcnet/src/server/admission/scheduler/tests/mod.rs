mod model;
mod explore;
mod scenarios;

//! Cli.

mod bundle;
mod contexts;
mod dev_stop;
mod doctor;
mod drill;
mod lists;
mod logs;
mod operator;
mod purges;
mod rules;
mod startup;
mod terminal;
mod tour;

//! Oversized requests are refused quickly and in bounded memory.

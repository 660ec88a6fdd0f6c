// The messages of `services/messages.rs` in the benchmark.
namespace rs shop

struct Line {
    1: required i64 id,
    2: required string article,
    3: required string description,
    4: required i32 quantity,
    5: required double price,
    6: required bool in_stock,
    7: optional string note,
}

struct Echo {
    1: required list<Line> lines,
    2: required list<double> floats,
    3: required binary blob,
}

service Shop {
    Line query(1: Line line),
    Echo plain(1: Echo echo),
}

module quorate/bench/load

go 1.25.5

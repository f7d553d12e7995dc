# Lints the directory $2 with the programs in the directory $1. `go vet` has to compile the
# libraries, so it runs when the tests are built.
set -eu
cd "$2"
job_queue=../../kubernetes/applications/job_queue.py
"$1/ruff" check --quiet --no-cache --config ruff.toml . "$job_queue"
"$1/ruff" format --quiet --no-cache --config ruff.toml --diff . "$job_queue"
"$1/gofmt" -d .
rubocop --cache false --format quiet

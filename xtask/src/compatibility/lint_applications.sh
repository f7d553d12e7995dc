# Lints the directory $2 with the programs in the directory $1. `go vet` has to compile the
# libraries, so it runs when the tests are built.
set -eu
cd "$2"
"$1/ruff" check --quiet --no-cache
"$1/ruff" format --quiet --no-cache --diff
"$1/gofmt" -d .
rubocop --cache false --format quiet

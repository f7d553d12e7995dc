# Copies the tests and package.json from the directory $1, installs Node.js into `node`, and
# installs the libraries that the tests need.
set -eu
cp "$1"/*.mjs "$1/package.json" "$1/package-lock.json" .
! cmp -s package-lock.json installed || exit 0
micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$PWD/node" \
    nodejs=26.10.0
PATH="$PWD/node/bin:$PATH" npm ci --loglevel error > /dev/null
cp package-lock.json installed

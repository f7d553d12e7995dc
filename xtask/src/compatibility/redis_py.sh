# Makes a virtual environment with redis-py in `venv`, and unpacks its sources into `sources`, where
# its tests are.
set -eu
! cmp -s "$0" installed || exit 0
version=8.1.0
python3.15 -m venv --clear venv
venv/bin/pip install --quiet "redis==$version" hiredis hatchling pytest pytest-asyncio \
    pytest-timeout mock cachetools packaging ujson
# pip needs redis-py's build backend, hatchling, to read the metadata of the source archive.
venv/bin/pip download --quiet --no-deps --no-binary :all: --no-build-isolation "redis==$version"
tar xzf "redis-$version.tar.gz"
rm -rf sources
mv "redis-$version" sources
cp "$0" installed

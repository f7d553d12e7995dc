#!/bin/sh
# Builds the applications into the present directory.
# With --check, only tells whether they are up to date.
set -eu
sources=$(dirname "$0")
! cat "$sources"/* | cmp -s - built || exit 0
[ "${1-}" != --check ] || exit 1
python3.15 -m venv --clear venv
venv/bin/pip install --quiet redis==8.2.1 rq==3.1.0
cp "$sources/application.py" "$sources/job_queue.py" "$sources/pom.xml" .
CGO_ENABLED=0 go -C "$sources" build -buildvcs=false -o "$PWD/application"
mvn --quiet --batch-mode
javac --release 25 -Xlint:all,-path -Werror -cp 'target/dependency/*' -d . \
    "$sources/Application.java"
ln -sf "$(command -v java)" java
cat "$sources"/* >built

#!/bin/sh
# Builds the applications into the present directory. Tools that are missing come from conda-forge.
# With --check, only tells whether they are up to date.
set -eu
sources=$(dirname "$0")
! cat "$sources"/* | cmp -s - built || exit 0
[ "${1-}" != --check ] || exit 1
if ! { command -v go && command -v javac && command -v mvn && python3 -m ensurepip --version; }; then
    micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$PWD/tools" \
        go-nocgo maven openjdk python
    PATH="$PWD/tools/bin:$PATH"
fi
python3 -m venv --clear venv
venv/bin/pip install --quiet redis==8.2.1 rq==3.1.0
cp "$sources/application.py" "$sources/job_queue.py" "$sources/pom.xml" .
CGO_ENABLED=0 go -C "$sources" build -buildvcs=false -o "$PWD/application"
mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
javac -Xlint:all,-path -Werror -cp 'target/dependency/*' -d . "$sources/Application.java"
ln -sf "$(command -v java)" java
cat "$sources"/* >built

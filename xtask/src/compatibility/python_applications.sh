# Copies the tests and requirements.txt from the directory $1, and installs the requirements into a
# virtual environment in `venv`.
set -eu
cp "$1"/*.py "$1/requirements.txt" .
! cmp -s requirements.txt installed || exit 0
python3.15 -m venv --clear venv
venv/bin/pip install --quiet --requirement requirements.txt
cp requirements.txt installed

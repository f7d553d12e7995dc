//! Pure. Divides the commands of a batch among the shards, and merges their replies.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use resp::commands::Spread;
use resp::{Command, Protocol, Value, encode};
use ring::Point;
use runner::{Body, Call, Request, suits_part, uses_time};
use store::RecordKey;
use transactions::units::{Commands, Executed};

use crate::routing::table::ShardIndex;

/// The room for a reply that holds only a status, a number or an error.
const SHORT_REPLY_BYTES: usize = 128;

/// Whether each command of a request can run on one shard, or can be split by key.
pub(super) fn can_divide(request: &Request, owner: impl Fn(Point) -> Option<ShardIndex>) -> bool {
    let has_one_owner = |keys: &[RecordKey]| has_one_owner(keys, &owner);
    let is_local = has_one_owner(request.keys());
    let is_divisible = |call: Call<'_>| {
        (suits_part(call.spec) || request.message_key().is_some())
            && !call.keys.is_empty()
            // A request across shards has one time (ADR 9).
            && (is_local || !uses_time(call) && (is_splittable(call) || has_one_owner(call.keys)))
    };
    // A vote does not say whose writes it holds.
    let is_caching = request.context().is_tracked || request.context().is_no_loop;
    has_plain_body(request) && !is_caching && request.calls().all(is_divisible)
}

/// The same under a lock on the whole database, which gives the parts one time.
pub(super) fn can_divide_large(
    request: &Request,
    owner: impl Fn(Point) -> Option<ShardIndex>,
) -> bool {
    let is_divisible = |call: Call<'_>| {
        suits_part(call.spec)
            && !call.spec.is_script()
            && !call.keys.is_empty()
            && (is_splittable(call) || has_one_owner(call.keys, &owner))
    };
    has_plain_body(request) && request.calls().all(is_divisible)
}

fn has_plain_body(request: &Request) -> bool {
    let is_plain = match request.body() {
        Body::Command(_) => true,
        Body::Exec(transaction) => transaction.watched.is_empty() && !transaction.spans_databases(),
        Body::Attempt(..) => false,
    };
    is_plain && request.calls().len() > 0
}

fn has_one_owner(keys: &[RecordKey], owner: impl Fn(Point) -> Option<ShardIndex>) -> bool {
    let mut owners = keys.iter().map(|key| owner(key.point()));
    keys.len() < 2 || owners.next().is_some_and(|first| owners.all(|it| it == first))
}

fn is_splittable(Call { spec, .. }: Call<'_>) -> bool {
    matches!(spec.spread, Spread::Ok | Spread::Sum | Spread::Elements)
        && (spec.keys.first, spec.keys.last) == (1, -1)
}

/// One shard's commands.
pub(crate) struct Share {
    pub(crate) shard: ShardIndex,
    pub(crate) commands: Vec<Commands>,
    pub(crate) max_reply_bytes: usize,
    /// How many of its replies, or of their elements, may be long.
    n_long_replies: usize,
}

impl Share {
    fn push(&mut self, request: &Request, call: Call<'_>, frame: Bytes, n_keys: usize) {
        self.max_reply_bytes += SHORT_REPLY_BYTES;
        if !call.spec.has_short_reply(call.command) {
            self.n_long_replies += n_keys;
        }
        match self.commands.last_mut().filter(|last| last.context == *request.context()) {
            Some(last) => last.frames.push(frame),
            None => {
                self.commands.push(Commands { context: *request.context(), frames: vec![frame] });
            }
        }
    }
}

/// Where the commands of a batch run.
#[derive(Default)]
pub(crate) struct Division {
    shares: Vec<Share>,
    /// The index of the share of each key of each command, in order.
    places: Vec<usize>,
    is_atomic: bool,
    /// The index of the share that has the messages, if there are any.
    pub(super) publisher: Option<usize>,
    n_bytes: usize,
}

impl Division {
    /// Returns `None` if a key has no owner, or if owners have changed since [`can_divide`].
    pub(super) fn of<'a>(
        requests: impl Iterator<Item = &'a Request>,
        owner: impl Fn(Point) -> Option<ShardIndex>,
    ) -> Option<Self> {
        let mut division = Self::default();
        for request in requests {
            let first = division.places.len();
            for call in request.calls() {
                division.add(request, call, &owner)?;
            }
            if !are_equal(&division.places[first..]) {
                request.calls().all(|call| !uses_time(call)).then_some(())?;
                division.is_atomic |= !request.is_read_only();
            }
            if request.message_key().is_some() {
                division.publisher = division.places.last().copied();
            }
            division.n_bytes += request.n_bytes();
        }
        Some(division)
    }

    /// Like [`Self::of`], for a request that passes [`can_divide_large`].
    pub(crate) fn of_large(
        request: &Request,
        owner: impl Fn(Point) -> Option<ShardIndex>,
    ) -> Option<Self> {
        let mut division = Self { n_bytes: request.n_bytes(), ..Self::default() };
        request.calls().try_for_each(|call| division.add(request, call, &owner))?;
        Some(division)
    }

    fn add(
        &mut self,
        request: &Request,
        call: Call<'_>,
        owner: impl Fn(Point) -> Option<ShardIndex>,
    ) -> Option<()> {
        let first = self.places.len();
        for key in call.keys {
            let shard = owner(key.point())?;
            let place = self.shares.iter().position(|share| share.shard == shard);
            self.places.push(place.unwrap_or(self.shares.len()));
            if place.is_none() {
                let commands = Vec::new();
                self.shares.push(Share { shard, commands, max_reply_bytes: 0, n_long_replies: 0 });
            }
        }
        let (command, places) = (call.command, &self.places[first..]);
        if are_equal(places) {
            // A queued command may share its frame with the rest of its transaction.
            let frame = match request.body() {
                Body::Command(_) => command.raw().clone(),
                _ => Command::new(&Vec::from_iter(command.args())).into_raw(),
            };
            self.shares[*places.first()?].push(request, call, frame, places.len());
            return Some(());
        }
        let step = is_splittable(call).then_some(call.spec.keys.step)?;
        let mut args = Vec::with_capacity(command.len());
        for (place, share) in self.shares.iter_mut().enumerate() {
            let own = places.iter().enumerate().filter(|(_, it)| **it == place);
            let positions = own.flat_map(|(index, _)| 1 + index * step..=(index + 1) * step);
            args.clear();
            args.extend([0].into_iter().chain(positions).filter_map(|at| command.arg(at)));
            if args.len() > 1 {
                share.push(request, call, Command::new(&args).into_raw(), args.len() / step);
            }
        }
        Some(())
    }

    /// For each key of each command, the index of its share.
    pub(crate) fn places(&self) -> &[usize] {
        &self.places
    }

    pub(crate) fn has_long_replies(&self) -> bool {
        self.shares.iter().any(|share| share.n_long_replies > 0)
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardIndex> {
        self.shares.iter().map(|share| share.shard)
    }

    /// Whether some request writes, and uses several shards.
    pub(super) const fn is_atomic(&self) -> bool {
        self.is_atomic
    }

    /// The memory of the encoded parts, in bytes.
    pub(crate) const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// Takes the shares, in the order of [`Self::shards`]. Their long replies share `free_bytes`,
    /// and the replies of each may take at most `max_bytes`.
    pub(crate) fn take_shares(
        &mut self,
        free_bytes: usize,
        max_bytes: usize,
    ) -> impl Iterator<Item = Share> + use<> {
        let n_long: usize = self.shares.iter().map(|share| share.n_long_replies).sum();
        let each = free_bytes / n_long.max(1);
        std::mem::take(&mut self.shares).into_iter().map(move |share| Share {
            max_reply_bytes: max_bytes.min(share.max_reply_bytes + share.n_long_replies * each),
            ..share
        })
    }

    /// Builds the reply to each request from the `results` of each share, and records its execution
    /// time. Returns `None` if the results do not fit the commands.
    pub(crate) fn merge<'a>(
        mut places: &[usize],
        requests: impl Iterator<Item = &'a Request>,
        results: Vec<Vec<Executed>>,
    ) -> Option<Vec<Bytes>> {
        let mut results = Vec::from_iter(results.into_iter().map(Vec::into_iter));
        let merge_one = |request: &Request| {
            let mut next = |place: usize| {
                let Executed { reply, nanos } = results.get_mut(place)?.next()?;
                request.add_execution_time(Duration::from_nanos(nanos as u64));
                Some(reply)
            };
            let mut replies =
                request.calls().map(|call| match places.split_off(..call.keys.len())? {
                    places if are_equal(places) => next(*places.first()?),
                    places => merge_pieces(call.spec.spread, places, &mut next),
                });
            let Body::Exec(_) = request.body() else { return replies.next()? };
            let mut array = BytesMut::new();
            encode::array_header(&mut array, replies.len());
            replies.try_for_each(|reply| reply.map(|reply| array.extend_from_slice(&reply)))?;
            Some(array.freeze())
        };
        requests.map(merge_one).collect()
    }
}

fn are_equal(places: &[usize]) -> bool {
    places.is_sorted_by(|one, other| one == other)
}

/// The reply to a command that was split. `next` returns the reply of a share.
fn merge_pieces(
    spread: Spread,
    places: &[usize],
    mut next: impl FnMut(usize) -> Option<Bytes>,
) -> Option<Bytes> {
    let mut pieces = Vec::new();
    for place in places {
        if pieces.iter().all(|(known, _)| known != place) {
            pieces.push((*place, next(*place)?));
        }
    }
    let failed = pieces.iter().find(|(_, reply)| reply.starts_with(b"-"));
    if let Some((_, reply)) = failed.or(pieces.first().filter(|_| spread == Spread::Ok)) {
        return Some(reply.clone());
    }
    let (mut sum, mut arrays) = (0_i64, Vec::new());
    for (place, reply) in pieces {
        match Value::parse(&reply).ok()? {
            Value::Integer(count) => sum = sum.checked_add(count)?,
            Value::Array(elements) => arrays.push((place, elements?.into_iter())),
            _ => return None,
        }
    }
    let mut element = |place| arrays.iter_mut().find(|(known, _)| known == place)?.1.next();
    let merged = match spread {
        Spread::Sum => Value::Integer(sum),
        _ => Value::Array(Some(places.iter().map(&mut element).collect::<Option<_>>()?)),
    };
    let mut reply = BytesMut::new();
    merged.encode(&mut reply, Protocol::Resp3WithResp2Nulls);
    Some(reply.freeze())
}

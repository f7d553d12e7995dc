//! Tests that charts are reproducible and legible, and that invalid input is rejected.

use std::fs;
use std::path::Path;

use super::ratios::MAX_RATIOS;
use super::scene::{Anchor, Scene, Shape};
use super::{Format, draw, font, scene};
use crate::row::Row;
use crate::table;

/// Returns the path, CSV and SVG of each figure in docs/figures.
fn figures() -> Vec<(String, String, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/figures");
    let paths =
        fs::read_dir(directory).expect("figures").map(|entry| entry.expect("a file").path());
    let tables = paths.filter(|path| path.extension().is_some_and(|extension| extension == "csv"));
    let read = |path: &Path| fs::read_to_string(path).expect("text");
    let figure = |path: std::path::PathBuf| {
        (path.display().to_string(), read(&path), read(&path.with_extension("svg")))
    };
    tables.map(figure).collect()
}

#[test]
fn committed_charts_match_their_csv_files() {
    for (name, csv, svg) in figures() {
        let text = svg.split_once("<text").and_then(|(_, text)| text.split_once(">\n"));
        let title = text.and_then(|(_, text)| text.lines().next()).expect("a title");
        let drawn = draw(&csv, None, Some(title), Format::Svg).expect(&name);
        assert!(drawn == svg.as_bytes(), "regenerate it with `ringkv bench plot`: {name}");
    }
}

#[test]
fn csv_resaved_by_a_spreadsheet_gives_the_same_chart() {
    for (name, csv, _) in figures().into_iter().filter(|(_, csv, _)| !csv.contains('"')) {
        let cell = |cell: &str| match cell.parse::<f64>() {
            Ok(_) => cell.replace('.', ","),
            Err(_) => cell.replace("true", "TRUE").replace("false", "FALSE"),
        };
        let line = |line: &str| match line.starts_with('#') {
            true => format!("\"{line}\";;\r\n"),
            false => line.split(',').map(cell).collect::<Vec<_>>().join(";") + "\r\n",
        };
        let saved = format!("Results;;\r\n{};;\r\n", csv.lines().map(line).collect::<String>());
        let drawn = |csv| draw(csv, None, None, Format::Svg).expect(&name);
        assert!(drawn(&saved) == drawn(&csv), "{name}");
    }
}

/// Returns the bounding box of each text as left, top, right and bottom.
fn text_boxes(scene: &Scene) -> Vec<(&str, [f64; 4])> {
    let texts = scene.shapes.iter().filter_map(|shape| match shape {
        Shape::Text(text) => Some(text),
        Shape::Box { .. } | Shape::Line { .. } | Shape::Dot { .. } => None,
    });
    let place = |text: &'_ super::scene::Text| {
        let (x, y) = text.at;
        let (wide, high) = (font::width(&text.text, text.size), text.size);
        let left = match text.anchor {
            Anchor::Start => x,
            Anchor::Middle => x - wide / 2.0,
            Anchor::End => x - wide,
        };
        if text.is_vertical {
            [x - high / 2.0, y - wide / 2.0, x + high / 2.0, y + wide / 2.0]
        } else {
            [left, y - high / 2.0, left + wide, y + high / 2.0]
        }
    };
    texts.map(|text| (text.text.as_str(), place(text))).collect()
}

/// Returns a CSV of ratios whose labels are too long to fit.
fn ratios(count: usize) -> String {
    let row = format!("{0},{0},12.5,0.1,40\n", "long ".repeat(20));
    format!("work,peer,ratio,low,high\n{}", row.repeat(count))
}

/// Returns a CSV with this many lines of two points.
fn scaling(count: usize) -> String {
    let line = |work| format!("work {work},shards,1,5,4,6\nwork {work},shards,8,40,30,50\n");
    format!("work,variable,count,throughput,low,high\n{}", String::from_iter((0..count).map(line)))
}

#[test]
fn labels_do_not_overlap_or_overflow() {
    let mut tables: Vec<(String, String)> =
        figures().into_iter().map(|(name, csv, _)| (name, csv)).collect();
    for count in [1, 64] {
        let row = |point: u32| {
            let (point, p99_us) = ((point * 7).to_string(), f64::from(point * point));
            Row { sweep: "clients".into(), point, p50_us: 1.0, p99_us, ..Row::default() }
        };
        let rows: Vec<Row> = (1..=count).map(row).collect();
        tables.push((format!("{count} points"), table::write(&rows).expect("csv")));
    }
    tables.push(("ratios".into(), ratios(MAX_RATIOS)));
    tables.push(("scaling".into(), scaling(6)));
    for (name, csv) in tables {
        let scene = scene(&csv, None, None).expect(&name);
        let boxes = text_boxes(&scene);
        for (index, (text, [left, top, right, bottom])) in boxes.iter().enumerate() {
            let inside = *left >= 0.0 && *top >= 0.0;
            let inside = inside && *right <= scene.width && *bottom <= scene.height;
            assert!(inside, "{name}: {text:?} at {left} {top} {right} {bottom}");
            for (other, [l, t, r, b]) in boxes.iter().skip(index + 1) {
                let are_disjoint = right <= l || r <= left || bottom <= t || b <= top;
                assert!(are_disjoint, "{name}: {text:?} and {other:?}");
            }
        }
    }
}

#[test]
fn invalid_input_is_rejected() {
    let sweeps = |names: &[&str]| {
        let rows = names.iter().map(|name| Row { sweep: (*name).into(), ..Row::default() });
        table::write(&rows.collect::<Vec<_>>()).expect("csv")
    };
    let many = (0..7).map(|n| format!("s{n},kv-0,1\n")).collect::<String>();
    for (csv, expected) in [
        ("a,b\n1,2\n", "no chart"),
        (&sweeps(&[""]), "no sweep"),
        (&sweeps(&["clients", "mix"]), "several sweeps (clients, mix)"),
        ("series,server,keys\na,b,1\nTotal,,1\n", "empty server column"),
        ("series,server,keys\na,b,-1\n", "negative"),
        ("series,server,keys\na,b,NaN\n", "invalid number"),
        (&format!("series,server,keys\n{many}"), "7 series"),
        (&scaling(7), "6 lines"),
        (&ratios(MAX_RATIOS + 1), "ratios: remove some"),
        (&ratios(1).replace("40", "inf"), "invalid number"),
    ] {
        let error = draw(csv, None, None, Format::Svg).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

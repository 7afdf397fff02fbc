//! The output tokens of an image, by the tables and the calculator in OpenAI's guide to image
//! generation.

/// In pixels.
struct ImageSize {
    width: u64,
    height: u64,
}

/// The size that counts if the request leaves it to the provider, for each kind of model: the one of
/// the usual sizes that has most tokens.
const DEFAULT_SIZE: ImageSize = ImageSize {
    width: 1536,
    height: 1024,
};
const DEFAULT_GRID_SIZE: ImageSize = ImageSize {
    width: 1024,
    height: 1024,
};

/// Longest side that is read, in pixels.
const SIDE_MAX: u64 = 16_384;

/// The tokens of one image. `kind` is its quality and size. An unknown quality counts as `high`, and
/// an unknown model as GPT Image 1.
pub fn tokens_per_image(model: &str, kind: Option<&str>) -> u64 {
    let (quality, size) = kind
        .and_then(|kind| kind.split_once('/'))
        .unwrap_or_default();
    let size = size.split_once('x').and_then(|(width, height)| {
        let side = |text: &str| text.parse().ok().filter(|it| (1..=SIDE_MAX).contains(it));
        side(width).zip(side(height))
    });
    let size = size.map(|(width, height)| ImageSize { width, height });
    let Some((_, version)) = model.split_once("gpt-image-2") else {
        return by_pixels(quality, size.unwrap_or(DEFAULT_SIZE));
    };
    let (is_2_0, is_2_5) = (!version.starts_with('.'), version.starts_with(".5"));
    // The second number is a multiplier in tenths. Version 2.6 has introduced it.
    let (cells, tenths) = match quality {
        "low" if is_2_0 || is_2_5 => (16, 10),
        "low" => (16, 42),
        "medium" if is_2_0 => (48, 10),
        "medium" if is_2_5 => (24, 10),
        "medium" => (24, 33),
        _ if is_2_0 => (96, 10),
        "xhigh" => (64, 10),
        "max" => (96, 10),
        _ => (48, 10),
    };
    (by_grid(cells, size.unwrap_or(DEFAULT_GRID_SIZE)) * tenths).div_ceil(10)
}

/// GPT Image 1 needs as many tokens per pixel at each size.
fn by_pixels(quality: &str, ImageSize { width, height }: ImageSize) -> u64 {
    let square = match quality {
        "low" => 272,
        "medium" => 1_056,
        _ => 4_160,
    };
    (square * width * height).div_ceil(1024 * 1024)
}

/// Later models divide the longer side into `cells`. A cell needs more tokens in a larger image.
fn by_grid(cells: u64, ImageSize { width, height }: ImageSize) -> u64 {
    let across = (cells * width.min(height)).div_ceil(width.max(height));
    (cells * across * (2_000_000 + width * height)).div_ceil(4_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_depend_on_model_quality_and_size() {
        for (model, kind, expected) in [
            ("gpt-image-1", "medium/1024x1536", 1_584),
            ("other", "auto/auto", 6_240),
            // At $30 per million, these are the published $0.006, $0.053, $0.211 and $0.165.
            ("gpt-image-2", "low/1024x1024", 196),
            ("gpt-image-2-2026-04-21", "medium/1024x1024", 1_756),
            ("gpt-image-2", "auto/auto", 7_024),
            ("gpt-image-2", "high/1536x1024", 5_488),
            ("gpt-image-2", "high/0x0", 7_024),
            ("gpt-image-2.5-flare", "low/1024x1024", 196),
            ("gpt-image-2.5-flare", "high/1024x1024", 1_756),
            ("gpt-image-2.6-sunburst", "low/1024x1024", 824),
            ("gpt-image-2.6-sunburst", "max/3840x2160", 13_342),
        ] {
            let tokens = tokens_per_image(model, Some(kind));
            assert_eq!(tokens, expected, "{model} {kind}");
        }
    }
}

package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonSerializer;
import com.fasterxml.jackson.databind.MapperFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.cfg.CoercionAction;
import com.fasterxml.jackson.databind.cfg.CoercionInputShape;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.ser.std.ToStringSerializer;
import com.fasterxml.jackson.databind.type.LogicalType;
import java.io.IOException;
import java.time.Instant;

/**
 * Converts the records of {@link holdfast.model} from and to the API's JSON, for example an event
 * from Kafka or the export of a draw. The application's Jackson settings do not affect it.
 */
public final class HoldfastJson {
  static final ObjectMapper MAPPER =
      JsonMapper.builder()
          .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
          .disable(DeserializationFeature.ACCEPT_FLOAT_AS_INT)
          .disable(MapperFeature.ALLOW_COERCION_OF_SCALARS)
          .enable(DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
          .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
          .withCoercionConfig(
              LogicalType.Textual,
              text -> text.setCoercion(CoercionInputShape.Integer, CoercionAction.Fail))
          .addModule(
              new SimpleModule()
                  .addSerializer(String.class, new TextWriter())
                  .addSerializer(Instant.class, ToStringSerializer.instance)
                  .addDeserializer(Instant.class, new TimeReader()))
          .build();

  private HoldfastJson() {}

  /**
   * Decodes a value, and ignores unknown fields.
   *
   * @throws IllegalArgumentException if the JSON is not a value of this type
   */
  public static <T> T read(String json, Class<T> type) {
    return read(json.getBytes(UTF_8), type);
  }

  /** Like {@link #read(String, Class)}, for UTF-8. */
  public static <T> T read(byte[] json, Class<T> type) {
    try {
      T value = MAPPER.readValue(json, type);
      Arguments.require(value != null, "The JSON is null, and not an object.");
      return value;
    } catch (IOException e) {
      throw new IllegalArgumentException(
          "The JSON is not a valid " + type.getSimpleName() + ": " + e.getMessage(), e);
    }
  }

  /** Encodes a value. */
  public static String write(Object value) {
    return new String(bytes(value), UTF_8);
  }

  static byte[] bytes(Object value) {
    try {
      return MAPPER.writeValueAsBytes(value);
    } catch (JsonProcessingException e) {
      throw new IllegalArgumentException(e.getMessage(), e);
    }
  }

  /** Keeps lone surrogates out of requests, because the server would reject a whole batch. */
  private static final class TextWriter extends JsonSerializer<String> {
    @Override
    public void serialize(String text, JsonGenerator out, SerializerProvider provider)
        throws IOException {
      var context = out.getOutputContext();
      if (Arguments.isUnicode(text)) {
        out.writeString(text);
      } else if (context.inArray() && "codes".equals(context.getParent().getCurrentName())) {
        // What a buyer types as a promotion code must not fail the call.
        out.writeString(text.replaceAll("\\p{Cs}", "\ufffd"));
      } else {
        provider.reportMappingProblem("A text has a lone surrogate. Pass valid Unicode.");
      }
    }
  }

  /** Caches recent times, because parsing is slow and the orders of a batch share a few times. */
  private static final class TimeReader extends JsonDeserializer<Instant> {
    private record Parsed(String text, Instant time) {}

    /** Needs no lock, because its elements are immutable. */
    private final Parsed[] recent = new Parsed[64];

    @Override
    public Instant deserialize(JsonParser in, DeserializationContext context) throws IOException {
      String text = in.getText();
      int slot = Math.floorMod(text.hashCode(), recent.length);
      Parsed parsed = recent[slot];
      if (parsed == null || !parsed.text().equals(text)) {
        parsed = new Parsed(text, Instant.parse(text));
        recent[slot] = parsed;
      }
      return parsed.time();
    }
  }
}
